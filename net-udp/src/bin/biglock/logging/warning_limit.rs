//! Limits the rate of repeated warnings.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use biglock::{Clock, Time};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Level, Metadata};
use tracing_subscriber::layer::{Context, Filter};

use super::stderr::print_stderr;

/// The maximum number of warnings that one call site may print per `PERIOD`.
const BURST: u64 = 10;
/// The length of the rate-limiting window.
const PERIOD: Duration = Duration::from_secs(60);

/// The targets that log both the start and the end of a problem. Their warnings are never
/// suppressed, because the log could then end on a false all-clear, or lack a warning against a
/// restart. The library keeps them rare by logging changes of state: for example, a disk recovers
/// at most once in three seconds, and lost files are checked once a second.
///
/// Failed host name lookups stay limited, because they can recur every 50 ms. They have no
/// all-clear: the info message "resolved the host name" only reports a new address.
const UNLIMITED: [&str; 4] = [
    "biglock::disk",
    "biglock::apply",
    // These two log the end at the info level: a removed node has been added again, or a new key
    // file is in use.
    "biglock::node",
    "biglock_udp::authentication::keys",
];

/// A tracing filter that rate-limits warnings per call site, except those of the [`UNLIMITED`]
/// targets. It passes all other events.
pub struct WarningLimit {
    clock: Clock,
    /// The current window of each call site, keyed by tracing's event name (the file and line).
    periods: Mutex<BTreeMap<&'static str, Period>>,
}

#[derive(Default)]
struct Period {
    begin: Time,
    warnings: u64,
}

impl Period {
    /// Counts a warning. Returns `None` if it exceeds the limit, and otherwise the number of
    /// warnings suppressed since the last printed one.
    fn admit(&mut self, now: Time) -> Option<u64> {
        let mut left_out = 0;
        if self.warnings == 0 || now.since(self.begin) >= PERIOD {
            left_out = self.warnings.saturating_sub(BURST);
            (self.begin, self.warnings) = (now, 0);
        }
        self.warnings += 1;
        (self.warnings <= BURST).then_some(left_out)
    }
}

impl WarningLimit {
    pub fn new() -> WarningLimit {
        WarningLimit {
            clock: Clock::monotonic(),
            periods: Mutex::default(),
        }
    }
}

fn is_limited(metadata: &Metadata<'_>) -> bool {
    metadata.is_event()
        && *metadata.level() == Level::WARN
        && !UNLIMITED.contains(&metadata.target())
}

// The filtering is done in `enabled` rather than `event_enabled`. When `event_enabled` rejects an
// event, tracing-subscriber's registry also drops the following event.
impl<S> Filter<S> for WarningLimit {
    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        if !is_limited(metadata) {
            return true;
        }
        let mut periods = self.periods.lock().unwrap_or_else(PoisonError::into_inner);
        let period = periods.entry(metadata.name()).or_default();
        let left_out = period.admit(self.clock.now());
        if let Some(count @ 1..) = left_out {
            print_stderr(
                Level::WARN,
                format_args!("{count} warnings like the next one were suppressed"),
            );
        }
        left_out.is_some()
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_limited(metadata) {
            Interest::sometimes()
        } else {
            Interest::always()
        }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::TRACE)
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::filter::FilterExt;
    use tracing_subscriber::prelude::*;

    use super::*;

    struct Levels(crossbeam_channel::Sender<Level>);

    impl<S: tracing::Subscriber> tracing_subscriber::Layer<S> for Levels {
        fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
            self.0.send(*event.metadata().level()).unwrap();
        }
    }

    #[test]
    fn each_warning_has_its_own_limit_and_other_events_have_none() {
        let (sender, levels) = crossbeam_channel::unbounded();
        let mut limit = WarningLimit::new();
        limit.clock = Clock::manual();
        let layer = Levels(sender).with_filter(LevelFilter::INFO.and(limit));
        let _guard = tracing_subscriber::registry().with(layer).set_default();
        for number in 0..3 * BURST {
            tracing::warn!(number, "one");
            tracing::warn!("another");
            tracing::info!("no warning");
        }
        let levels: Vec<Level> = levels.try_iter().collect();
        let count = |level| levels.iter().filter(|seen| **seen == level).count() as u64;
        assert_eq!(
            [Level::WARN, Level::INFO].map(count),
            [2 * BURST, 3 * BURST]
        );
    }

    /// For each source of all-clears, a function that logs a problem (`true`) or its end. The
    /// targets, the levels and the sharing of call sites are those of the library.
    const SOURCES: [fn(bool); 5] = {
        macro_rules! ends_with_info {
            ($target:literal) => {
                |is_problem| match is_problem {
                    true => tracing::warn!(target: $target, "a problem"),
                    false => tracing::info!(target: $target, "its end"),
                }
            };
        }
        [
            |is_problem| tracing::warn!(target: "biglock::disk", is_problem, "disk health"),
            |is_problem| tracing::warn!(target: "biglock::disk", is_problem, "lost files"),
            |is_problem| tracing::warn!(target: "biglock::apply", is_problem),
            ends_with_info!("biglock::node"),
            ends_with_info!("biglock_udp::authentication::keys"),
        ]
    };

    /// Any line may be the last one, so none may be missing. The clock stands still, which is the
    /// worst case for a rate limit.
    #[test]
    fn no_sequence_of_problems_hides_a_problem_or_its_end() {
        for seed in 0..20 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (sender, levels) = crossbeam_channel::unbounded();
            let mut limit = WarningLimit::new();
            limit.clock = Clock::manual();
            let layer = Levels(sender).with_filter(LevelFilter::INFO.and(limit));
            let _guard = tracing_subscriber::registry().with(layer).set_default();
            for step in 0..500 {
                let source = random.usize(..SOURCES.len());
                SOURCES[source](random.bool());
                let printed = levels.try_iter().count();
                assert_eq!(printed, 1, "seed {seed}, step {step}, source {source}");
            }
        }
    }

    #[test]
    fn warnings_above_the_limit_are_counted_until_the_next_period() {
        let mut period = Period::default();
        let mut admit = |seconds: u64| period.admit(Time::from_millis(seconds * 1000));
        let first: Vec<u64> = (50..75).filter_map(&mut admit).collect();
        assert_eq!(first, [0; BURST as usize]);
        let later = [109, 110, 111, 500].map(admit);
        assert_eq!(later, [None, Some(16), Some(0), Some(0)]);
    }
}
