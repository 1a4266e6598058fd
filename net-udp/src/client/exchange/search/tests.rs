//! Searches in virtual time, in a cluster of five whose messages take no time.

use super::*;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);

/// What happens to node 1, which leads at first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leader {
    /// It has the request, and replies in the end.
    Slow,
    /// In the other cases, node 2 leads in the end.
    Silent,
    Killed,
    HandsOver,
}

#[derive(Clone, Copy)]
struct Case {
    leader: Leader,
    end: Time,
    info: RequestInfo,
    /// Whether nodes notify their clients of a new leader. If not, the notices are lost.
    holds: bool,
}

impl Case {
    fn new(leader: Leader, millis: u64) -> Case {
        let info = RequestInfo {
            target: Target::Leader,
            timeout: SHORTEST,
            request_timeout: Duration::from_secs(10),
            long: None,
            is_batch: false,
            jitter: 1.0,
        };
        Case {
            leader,
            end: Time::from_millis(millis),
            info,
            holds: true,
        }
    }

    /// The answer of a node that is not final, if it gives one.
    fn answer(&self, now: Time, id: NodeId, to_query: bool) -> Option<Outcome> {
        match self.leader {
            Leader::Slow if id == ONE => to_query.then_some(Outcome::Busy),
            Leader::Slow => Some(names(ONE)),
            Leader::Silent if id == ONE => None,
            _ if now >= self.end => Some(names(TWO)),
            Leader::HandsOver if id == ONE => Some(Outcome::Busy),
            _ => Some(names(ONE)),
        }
    }

    /// Returns when the request is served, and all that was sent with its time.
    fn run(&self) -> (Time, Vec<(Time, Step)>) {
        let (mut now, mut sent, mut holders) = (Time::ZERO, Vec::new(), BTreeSet::new());
        let mut search = Search::new(now, self.info, (1..=5).map(NodeId).collect(), ONE);
        while sent.len() < 1000 {
            let steps = search.take_steps();
            for &step in &steps {
                let (Step::Request(id) | Step::Query(id)) = step else {
                    continue;
                };
                sent.push((now, step));
                let serves =
                    id == TWO && now >= self.end || id != ONE && self.info.target == Target::Any;
                if step == Step::Request(id) && serves {
                    return (now, sent);
                }
                let to_query = step == Step::Query(id);
                if id == ONE && self.leader == Leader::Killed {
                    search.on_closed(now, id);
                } else if let Some(outcome) = self.answer(now, id, to_query) {
                    search.on_answer(now, id, &outcome, to_query);
                    holders.extend(self.holds.then_some(id));
                }
            }
            if !steps.is_empty() {
                continue;
            }
            if now < self.end && self.end <= search.due() {
                now = self.end;
                if self.leader == Leader::Slow {
                    return (now, sent);
                }
                for &id in &holders {
                    search.on_answer(now, id, &names(TWO), true);
                }
            } else {
                now = search.due();
                search.on_timeout(now);
            }
        }
        panic!("the search does not end: {sent:?}");
    }
}

fn names(leader: NodeId) -> Outcome {
    let leader = Some((leader, None));
    Outcome::NotLeader { leader }
}

fn requests(sent: &[(Time, Step)]) -> Vec<NodeId> {
    let request = |(_, step): &(Time, Step)| match step {
        Step::Request(id) => Some(*id),
        _ => None,
    };
    sent.iter().filter_map(request).collect()
}

#[test]
fn a_client_reaches_the_next_leader_at_the_moment_of_its_election() {
    for leader in [Leader::Silent, Leader::Killed, Leader::HandsOver] {
        for millis in [6, 40, 150, 700, 5000] {
            for long in [None, Some(Duration::from_millis(10))] {
                let mut case = Case::new(leader, millis);
                case.info.long = long;
                assert_eq!(case.run().0, case.end, "{leader:?}, {long:?}");
            }
        }
    }
}

#[test]
fn a_closed_port_makes_all_followers_check_without_a_timeout() {
    let (_, sent) = Case::new(Leader::Killed, 1).run();
    let queries = (2..=5).map(|id| (Time::ZERO, Step::Query(NodeId(id))));
    assert_eq!(sent[1..5], Vec::from_iter(queries));
}

#[test]
fn a_thousand_clients_cause_no_storm() {
    // The limits are for each client, including its first and its last datagram.
    for (millis, limit) in [(150, 15), (1000, 27), (10_000, 47)] {
        for leader in [Leader::Silent, Leader::Killed, Leader::HandsOver] {
            let (mut random, mut all) = (fastrand::Rng::with_seed(1), Vec::new());
            for _ in 0..1000 {
                let mut case = Case::new(leader, millis);
                case.info.jitter += random.f64() / 2.0;
                let (_, sent) = case.run();
                let successor = requests(&sent).into_iter().filter(|&id| id == TWO);
                assert_eq!(successor.count(), 1, "the next leader gets one copy");
                all.extend(sent);
            }
            assert!(all.len() <= 1000 * limit, "{leader:?}: {}", all.len());
            // Those that began together do not repeat together.
            let mut each_ms = vec![0; millis as usize + 1];
            for (time, _) in all {
                each_ms[time.since(Time::ZERO).as_millis() as usize] += 1;
            }
            let most = each_ms[50..millis as usize].iter().max();
            assert!(most < Some(&200), "{leader:?}: {most:?} in a millisecond");
        }
    }
}

#[test]
fn a_slow_command_stays_at_its_node_and_a_long_one_is_sent_once() {
    for target in [Target::Leader, Target::Any] {
        let mut case = Case::new(Leader::Slow, 1000);
        case.info.target = target;
        let (_, sent) = case.run();
        assert!(requests(&sent).iter().all(|&id| id == ONE), "{sent:?}");
        assert!(sent.len() <= 27, "{sent:?}");
        case.info.long = Some(Duration::ZERO);
        assert_eq!(requests(&case.run().1), [ONE]);
    }
}

#[test]
fn a_slow_leader_gets_a_copy_each_second_and_no_follower_gets_one() {
    let mut case = Case::new(Leader::Slow, 4000);
    case.info.timeout = Duration::from_millis(400);
    // At 0, 0.4, 0.8, 1.6, 2.6 and 3.6 seconds.
    assert_eq!(requests(&case.run().1), [ONE; 6]);
}

#[test]
fn a_read_leaves_a_node_that_ignores_a_query_or_has_ended() {
    for (leader, millis) in [(Leader::Silent, 10), (Leader::Killed, 0)] {
        let mut case = Case::new(leader, 1000);
        case.info.target = Target::Any;
        assert_eq!(case.run().0, Time::from_millis(millis));
    }
}

/// Its state machine hangs, or waits for a hung disk. So the node keeps reads, or has no more room.
#[test]
fn a_read_leaves_a_node_that_answers_but_does_not_serve_it() {
    for leader in [Leader::Slow, Leader::HandsOver] {
        let mut case = Case::new(leader, 60_000);
        case.info.target = Target::Any;
        let served = case.run().0;
        assert!(served < Time::ZERO + 2 * LONGEST, "{leader:?}: {served:?}");
    }
}

#[test]
fn a_node_that_sends_no_second_reply_is_asked_again() {
    for leader in [Leader::Silent, Leader::Killed, Leader::HandsOver] {
        for millis in [40, 150, 700] {
            let mut case = Case::new(leader, millis);
            case.holds = false;
            let delay = case.run().0.since(case.end);
            assert!(
                delay <= DOUBLING_LIMIT.min(Duration::from_millis(millis)),
                "{delay:?}"
            );
        }
    }
}

#[test]
fn nodes_that_contradict_themselves_cause_no_loop() {
    let (now, info) = (Time::ZERO, Case::new(Leader::Slow, 0).info);
    let mut search = Search::new(now, info, [ONE, TWO].into(), ONE);
    for id in [TWO, ONE].repeat(50) {
        search.on_answer(now, id, &names(id), false);
    }
    assert_eq!(search.take_steps().len() as u32, 1 + MAX_HOPS);
}

/// Its first copy may be lost.
#[test]
fn a_new_leader_is_not_slow_because_the_outage_was_long() {
    let Case { info, end, .. } = Case::new(Leader::Silent, 1000);
    let mut search = Search::new(Time::ZERO, info, [ONE, TWO].into(), ONE);
    search.on_answer(Time::ZERO, TWO, &names(ONE), true);
    search.on_answer(end, TWO, &names(TWO), true);
    assert_eq!(search.due().since(end), Duration::from_millis(250));
}
