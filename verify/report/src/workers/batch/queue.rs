//! Decides which check of a batch an idle worker starts next.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

/// The highest cost of a short check, which takes a few seconds at most.
const SHORT: u64 = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// Finds a failure soonest.
    ShortestFirst,
    /// Keeps all cores busy until the end.
    LongestFirst,
    /// Like `LongestFirst`, but worker 0 first runs the short checks, starting with the shortest.
    /// Otherwise, a bug that multiplies the long searches would keep every worker from the checks
    /// that find the bug in seconds.
    BothEnds,
}

/// The checks that have not started yet.
pub(super) struct Queue {
    order: Order,
    /// The index and the cost of each check.
    waiting: Mutex<VecDeque<(usize, u64)>>,
}

impl Queue {
    pub(super) fn new(costs: &[u64], order: Order) -> Queue {
        let mut waiting = Vec::from_iter(costs.iter().copied().enumerate());
        match order {
            Order::ShortestFirst => waiting.sort_by_key(|&(_, cost)| cost),
            Order::LongestFirst | Order::BothEnds => {
                waiting.sort_by_key(|&(_, cost)| Reverse(cost))
            }
        }
        let waiting = Mutex::new(waiting.into());
        Queue { order, waiting }
    }

    /// Removes the next check for `worker`, and returns its index.
    pub(super) fn next(&self, worker: usize) -> Option<usize> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let &(_, last_cost) = waiting.back()?;
        let next = if self.order == Order::BothEnds && worker == 0 && last_cost <= SHORT {
            waiting.pop_back()
        } else {
            waiting.pop_front()
        };
        next.map(|(at, _)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_order_hands_out_every_check_once() {
        for (order, expected) in [
            (Order::ShortestFirst, [1, 0, 2, 4, 3]),
            (Order::LongestFirst, [3, 4, 2, 0, 1]),
            (Order::BothEnds, [1, 3, 0, 4, 2]),
        ] {
            let queue = Queue::new(&[SHORT, 1, 2 * SHORT, 4 * SHORT, 3 * SHORT], order);
            let started = [0, 1, 0, 0, 1].map(|worker| queue.next(worker).unwrap());
            assert_eq!(started, expected);
            assert_eq!(queue.next(0), None);
        }
    }
}
