//! The readiness and the metrics of an embedded node.

use biglock::Outside;
use biglock::node::Responder;
use biglock::typed::Queryable;

use super::EmbeddedNode;
use crate::client::api::background::on_thread;
use crate::monitoring::readiness::{self, NotReady, PATIENCE};
use crate::monitoring::{Answers, metrics};
use crate::{ClientError, Details, Report};

impl<S: Queryable + 'static> EmbeddedNode<S> {
    /// The check of `biglock ready`, for a readiness probe or a rolling restart. It succeeds if
    /// this node is a voter or a learner, has applied everything that was committed when the call
    /// began, and has no hung disk or damaged files. It takes at most a second.
    ///
    /// # Errors
    /// The reason. No node is ready while its cluster has no leader, so **never restart a node
    /// because this check fails**.
    pub fn ready(&self) -> Result<(), NotReady> {
        // A read barrier would wait for as long as the state machine loads its state.
        let read = |_: &Answers| {
            let ((caller, served), outside) = (Responder::promise(), &mut Outside::caller());
            let has_begun = self.node().internals().read(outside, caller).is_ok();
            Ok(has_begun && matches!(served.wait_for(outside, PATIENCE), Ok(Some(Ok(())))))
        };
        readiness::check(|| Ok(self.answers()), read)
    }

    /// The async version of [`ready`](EmbeddedNode::ready). It has a thread while it runs.
    ///
    /// # Errors
    /// See [`ready`](EmbeddedNode::ready).
    #[must_use = "the check does nothing unless you await it"]
    pub fn ready_async(&self) -> impl Future<Output = Result<(), NotReady>> + use<S> {
        let node = self.clone();
        async move {
            let checked: Result<_, ClientError> = on_thread(move || Ok(node.ready())).await;
            checked.map_err(|why| NotReady::Other(why.to_string()))?
        }
    }

    /// The page of `biglock status --metrics`, in the Prometheus text format. It has every series
    /// of a node that `deploy/alerts.yml` reads. This does not wait for disk or network, so an
    /// async handler can call it.
    pub fn metrics_page(&self) -> String {
        let address = &self.0.address;
        metrics::up(address, true) + &metrics::page(address, &self.answers(), |_| true)
    }

    /// What the node would reply to the status queries.
    fn answers(&self) -> Answers {
        let (status, transport) = (self.node().status(), &self.0.transport);
        let details = Details {
            status: status.details.clone(),
            metrics: self.node().metrics(),
            disk: Some(status.disk.clone()),
        };
        Answers {
            at: self.local_addr(),
            report: Report::new(status, transport.counters(), []),
            details,
            lookups: Some(transport.link.lookup_status(&mut Outside::caller())),
        }
    }
}
