//! Tests the content, layout and arrows of diagrams, both as text and as SVG.

use biglock::lock::Step;
use biglock::raft::{Body, HardState, RoleKind, VoteResult};
use biglock::{Message, NodeId, Term};
use biglock_verify_report::diagram::{
    Act, Cause, DEADLOCK, Diagram, FIRST_MONITOR, Hop, Journey, Row, Sent, Story, check_layout,
};
use roxmltree::{Document, Node};

use super::{Event, View, of_threads};

fn view(term: u64, granted: u16) -> View {
    View {
        hard_state: HardState {
            term: Term(term),
            voted_for: None,
        },
        role: RoleKind::Candidate,
        leader: None,
        granted,
        refused: 0,
        durable: true,
        stopped: false,
        last: 0,
        commit: 0,
        applied: 0,
    }
}

fn section(thread: &'static str, section: &'static str, step: Step, view: View) -> Event {
    Event::Section {
        node: NodeId(1),
        lock: "",
        thread,
        section,
        step,
        view: (step != Step::Wants).then_some(view),
    }
}

/// Only the first of the two locks has a name, so only its critical section gets a prefix.
#[test]
fn a_section_has_the_name_of_its_lock() {
    let enters = |node, lock| Event::Section {
        node: NodeId(FIRST_MONITOR + node),
        lock,
        thread: "voter",
        section: "count a vote",
        step: Step::Entered,
        view: None,
    };
    let diagram = of_threads(&[enters(0, "server 1"), enters(1, "")], "x");
    let text = diagram.text();
    assert!(
        text.contains("+ server 1: count a vote\n+ count a vote\n"),
        "{text}"
    );
    let svg = diagram.svg("x").into_string();
    assert!(svg.contains(">server 1: count a vote<") && svg.contains(">count a vote<"));
    let data = serde_json::to_string(&diagram).unwrap();
    assert_eq!(serde_json::from_str::<Diagram>(&data).unwrap(), diagram);
}

#[test]
fn a_received_message_is_shown_with_its_term_and_sender() {
    let vote = |from| Event::Handles {
        thread: "receiver",
        message: Message {
            from: NodeId(from),
            to: NodeId(1),
            term: Term(2),
            body: Body::VoteReply {
                answer: VoteResult::Granted,
            },
        },
    };
    let enters = |name| section("receiver", name, Step::Entered, view(2, 0));
    let text = |events: &[Event]| of_threads(events, "x").text().replace("\n    ", " ");
    let one = text(&[enters("handle a message"), vote(3)]);
    let words = "+ node 1: VoteReply, term 2, from node 3: granted\n";
    assert!(one.contains(words), "{one}");
    let two = text(&[enters("handle a message"), vote(3), vote(2)]);
    let words = "from node 3: granted; VoteReply, term 2, from node 2: granted\n";
    assert!(two.contains(words), "{two}");
    // A program without Raft nodes describes its messages in free text.
    let own = Event::Receives {
        thread: "receiver",
        text: "a vote of server 3".into(),
    };
    let counts = text(&[enters("count a vote"), own]);
    assert!(
        counts.contains("+ node 1: count a vote; a vote of server 3\n"),
        "{counts}"
    );
}

/// The events of a lost wake-up: a candidate waits for votes, and the first vote wakes it. The
/// second vote is counted without a broadcast, so the candidate sleeps forever.
fn votes(names: [&'static str; 2]) -> Vec<Event> {
    let [candidate, receiver] = names;
    let steps = |thread, name, steps: &[(Step, View)]| {
        let steps = steps.iter();
        let steps = steps.map(|&(step, view)| section(thread, name, step, view));
        steps.collect::<Vec<Event>>()
    };
    let (none, one, two) = (view(1, 0), view(1, 2), view(1, 6));
    [
        steps(
            candidate,
            "count the votes",
            &[
                (Step::Wants, none),
                (Step::Entered, none),
                (Step::Waits("votes"), none),
            ],
        ),
        steps(
            receiver,
            "handle a message",
            &[
                (Step::Wants, none),
                (Step::Entered, none),
                (Step::Wakes(candidate), one),
                (Step::Left(true), one),
            ],
        ),
        vec![Event::Note {
            thread: receiver,
            text: "the last vote is on its way, and nothing else will ever come",
        }],
        steps(
            candidate,
            "count the votes",
            &[(Step::Woke, one), (Step::Waits("votes"), one)],
        ),
        steps(
            receiver,
            "handle a message",
            &[
                (Step::Wants, one),
                (Step::Entered, one),
                (Step::Left(false), two),
            ],
        ),
    ]
    .concat()
}

#[test]
fn threads_as_text() {
    let text = of_threads(&votes(["election", "receiver"]), "it sleeps\n for ever\n").text();
    let expected = "\
election                           receiver
---------------------------------- ----------------------------------
+ node 1: count the votes
+ zz waits for votes
                                   + node 1: handle a message
                                   | granted by {1}
                                   + broadcasts
                                   * the last vote is on its way,
                                       and nothing else will ever
                                       come
+ node 1: wakes
+ zz waits for votes
                                   + node 1: handle a message
                                   | granted by {1,2}
                                   +
? still waits for votes

Each column is a thread; time runs downwards.
  + takes the named lock, and the next + releases it   | a change of the data under the lock
  broadcasts: wakes threads that wait for such a change   zz releases the lock and sleeps
  * a remark   ? what a thread did when the execution ended

     it sleeps
     for ever
  X  it sleeps
";
    assert_eq!(text, expected);
}

/// A diagram of three nodes, in which one message is lost and another arrives twice. The last step
/// comes after the faults have ended.
fn journey() -> Diagram {
    let hop = |lane, cause, changes: &[&str], sends: &[Sent]| Hop {
        lane,
        cause,
        changes: changes.iter().map(|&text| text.into()).collect(),
        sends: sends.to_vec(),
    };
    let sent = |to, text: &str, arrives: &[usize]| Sent {
        to,
        text: text.into(),
        arrives: arrives.into(),
    };
    let arrives = |from, text: &str, late| Cause::Arrives {
        from,
        text: text.into(),
        late,
    };
    let hops = vec![
        hop(
            0,
            Cause::Happens("its election timeout passes".into()),
            &["term 2"],
            &[
                sent(1, "RequestVote of term 2", &[]),
                sent(2, "RequestVote of term 2", &[1, 2]),
            ],
        ),
        hop(2, arrives(0, "RequestVote of term 2", true), &[], &[]),
        hop(2, arrives(0, "RequestVote of term 2", false), &[], &[]),
        hop(1, Cause::Happens("a client reads".into()), &[], &[]),
    ];
    Diagram::new(
        (1..=3).map(|nth| format!("node {nth}")).collect(),
        Story::Nodes(Journey {
            begins: vec![(1, "term 1, log [1]".into())],
            hops,
            quiet: Some(3),
        }),
        "two <leaders> & one term",
    )
}

#[test]
fn nodes_as_text() {
    let text = journey().text();
    let lines: Vec<&str> = text.lines().skip(2).collect();
    let expected = [
        "                                            | term 1, log [1]",
        "  1  * its election timeout passes",
        "     | term 2",
        "  2  o-- RequestVote, term 2 ----------------------------------------------------->",
        "                                                                                   | no recent contact with a leader",
        "  3  o-- RequestVote, term 2 ----------------------------------------------------->",
        "     ..... no more faults; messages in transit are lost .....",
        "  4                                         * a client reads",
        "",
        "Each column is a node; time runs downwards, one numbered step at a time.",
        "  * an event in that node   an arrow ends where its message arrives   | a change of that node",
        "  log [1 2]: the terms of its entries",
        "",
        "  X  two <leaders> & one term",
    ];
    assert_eq!(lines, expected);
}

/// The text of all elements of this class, in order.
fn words<'a>(svg: &'a Document<'_>, class: &str) -> Vec<&'a str> {
    let texts = svg.descendants().filter(|node| node.has_tag_name("text"));
    let texts = texts.filter(|node| node.attribute("class") == Some(class));
    texts.filter_map(|node| node.text()).collect()
}

fn count(svg: &Document<'_>, tag: &str, class: &str) -> usize {
    let shapes = svg.descendants().filter(|node| node.has_tag_name(tag));
    let has = |node: &Node<'_, '_>| node.attribute("class") == Some(class);
    shapes.filter(has).count()
}

fn number(node: &Node<'_, '_>, name: &str) -> f64 {
    node.attribute(name)
        .and_then(|text| text.parse().ok())
        .unwrap()
}

#[test]
fn a_drawing_is_xml_that_names_every_lane_and_what_broke() {
    let names = ["election <1> & \"co\"", "receiver"];
    let broken =
        "locks & <laws> are broken, in a sentence that is much too long for the width of two lanes";
    let diagram = of_threads(&votes(names), broken);
    let file = diagram.svg_file("a<b");
    let svg = Document::parse(&file).unwrap();
    assert_eq!(words(&svg, "lane"), names);
    assert!(words(&svg, "broken").len() > 1, "it is broken into lines");
    assert_eq!(words(&svg, "broken").join(" "), broken);
    let root = svg.root_element();
    assert!(root.has_tag_name(("http://www.w3.org/2000/svg", "svg")));
    let tag = |name: &str| root.children().find(|node| node.has_tag_name(name));
    assert!(tag("title").unwrap().text().unwrap().contains("a<b"));
    let told = tag("desc").unwrap().descendants();
    let told: String = told.filter_map(|node| node.text()).collect();
    assert!(told.contains(broken) && told.contains(names[0]), "{told}");
    let style = tag("style").unwrap().text().unwrap();
    assert!(style.contains("prefers-color-scheme: dark"));
    // A diagram within a page uses the style of the page.
    let inline = diagram.svg("x").into_string();
    assert!(!inline.contains("<style") && inline.contains("viewBox"));
    assert!(!file.contains("<script") && !file.contains("href"));
}

/// For printing, a tall diagram is split into sheets that together cover all of it. Each page break
/// falls between two boxes, at a point where the column headings are repeated.
#[test]
fn a_tall_diagram_is_split_into_sheets_without_cutting_a_box() {
    let turn = |nth: usize| {
        let section = || format!("turn {nth}");
        let acts = [
            Act::Wants(1, section()),
            Act::Enters(1, section()),
            Act::Changes(format!("it is {nth}")),
            Act::Leaves(true),
        ];
        acts.map(|act| Row::Did(nth % 2, act))
    };
    let high = |turns: usize| {
        Diagram::new(
            vec!["one".into(), "other".into()],
            Story::Threads((0..turns).flat_map(turn).collect()),
            "it never ends",
        )
    };
    let page = format!("<main>{}</main>", high(60).svg("x").into_string());
    let page = Document::parse(&page).unwrap();
    let of = |class: &str| {
        let all = page.descendants().filter(|n| n.has_tag_name("svg"));
        let all = all.filter(|n| n.attribute("class") == Some(class));
        all.collect::<Vec<_>>()
    };
    let (whole, sheets) = (of("diagram"), of("sheet"));
    assert!(whole.len() == 1 && sheets.len() > 2, "{}", sheets.len());
    let mut ends = vec![0.0];
    for sheet in &sheets {
        let view = sheet.attribute("viewBox").unwrap().split(' ');
        let view: Vec<f64> = view.map(|number| number.parse().unwrap()).collect();
        assert_eq!(view[1], *ends.last().unwrap(), "one begins where one ends");
        assert_eq!(view[3], number(sheet, "height"));
        ends.push(view[1] + view[3]);
        let shows = sheet.first_element_child().unwrap().attribute("href");
        let drawn = page
            .descendants()
            .find(|n| n.attribute("id") == Some("x-drawing"));
        assert!(shows == Some("#x-drawing") && drawn.is_some());
    }
    assert_eq!(ends.last(), Some(&number(&whole[0], "height")));
    let boxes = page.descendants().filter(|n| n.has_tag_name("rect"));
    let boxes = boxes.filter(|n| {
        n.attribute("class")
            .is_some_and(|class| class.starts_with("box"))
    });
    for shape in boxes {
        let (top, height) = (number(&shape, "y"), number(&shape, "height"));
        let cut = ends.iter().any(|&end| top < end && end < top + height);
        assert!(!cut, "a box at {top} is cut: {ends:?}");
    }
    let alone = high(60).svg_file("x") + &high(2).svg("y").into_string();
    assert!(!alone.contains("sheet"), "a file, and one that is not high");
}

#[test]
fn a_broadcast_has_an_arrow_to_the_thread_that_it_wakes() {
    let file = of_threads(&votes(["election", "receiver"]), DEADLOCK).svg_file("x");
    let svg = Document::parse(&file).unwrap();
    assert_eq!(count(&svg, "path", "arrow wakes"), 1);
    // The candidate sleeps twice, and never wakes from the second sleep.
    assert_eq!(count(&svg, "line", "life asleep"), 1);
    assert_eq!(count(&svg, "line", "life stuck"), 1);
    assert_eq!(words(&svg, "stuck"), ["still waits for votes"]);
    // If the failure is not a deadlock, the candidate is not drawn as stuck, because it may have
    // been woken and just not run yet.
    let file = of_threads(&votes(["election", "receiver"]), "x").svg_file("x");
    let svg = Document::parse(&file).unwrap();
    assert!(words(&svg, "rest").contains(&"last seen waiting for votes"));
    // A critical section that changed nothing is drawn as a hollow (`idle`) box. That applies to
    // the candidate's two boxes, but not to the receiver's.
    assert_eq!(count(&svg, "rect", "box n1 idle"), 2);
    assert_eq!(count(&svg, "rect", "box n1"), 2);
}

#[test]
fn a_broadcast_that_wakes_no_thread_has_no_arrow() {
    let mut events = votes(["election", "receiver"]);
    // A second broadcast before the candidate runs.
    let again = events[3..7].iter();
    let again = again.filter(|event| {
        !matches!(
            event,
            Event::Section {
                step: Step::Wakes(_),
                ..
            }
        )
    });
    let again: Vec<Event> = again.cloned().collect();
    events.splice(7..7, again);
    let file = of_threads(&events, "x").svg_file("x");
    let svg = Document::parse(&file).unwrap();
    assert_eq!(words(&svg, "wakes"), ["broadcasts", "broadcasts"]);
    assert_eq!(count(&svg, "path", "arrow wakes"), 1);
}

#[test]
fn a_wake_up_sent_just_before_a_wait_has_an_arrow() {
    let did = |lane, act| Row::Did(lane, act);
    let sleeps = |lane, rouses: Option<usize>| {
        let mut rows = vec![did(lane, Act::Enters(1, "count the votes".into()))];
        rows.extend(rouses.map(|other| did(lane, Act::Rouses(other))));
        rows.push(did(lane, Act::Sleeps("votes".into())));
        rows
    };
    let drawn = |rouses, wakes: bool| {
        let mut rows = [sleeps(0, None), sleeps(1, rouses)].concat();
        rows.extend(wakes.then(|| did(0, Act::Wakes(1, "count the votes".into()))));
        let diagram = Diagram::new(vec!["a".into(), "b".into()], Story::Threads(rows), "x");
        check_layout(&diagram);
        let file = diagram.svg_file("x");
        let svg = Document::parse(&file).unwrap();
        count(&svg, "path", "arrow wakes")
    };
    assert_eq!(drawn(Some(0), true), 1);
    assert_eq!(drawn(None, true), 0);
    // If the notified thread never runs again, for example because a bug drops the wake-up, the
    // diagram must not show a wake-up arrow.
    assert_eq!(drawn(Some(0), false), 0);
}

#[test]
fn a_lost_message_ends_in_a_cross_and_a_repeated_one_arrives_again() {
    let file = journey().svg_file("x");
    let svg = Document::parse(&file).unwrap();
    assert_eq!(words(&svg, "lane"), ["node 1", "node 2", "node 3"]);
    assert_eq!(words(&svg, "broken"), ["two <leaders> & one term"]);
    assert_eq!(words(&svg, "step"), ["1", "2", "3", "4"]);
    assert_eq!(count(&svg, "path", "cross lost"), 1);
    assert_eq!(count(&svg, "path", "arrow message"), 1);
    assert_eq!(count(&svg, "path", "arrow repeated"), 1);
    assert_eq!(count(&svg, "rect", "box bad"), 1);
}

#[test]
fn repeated_polls_are_collapsed_into_one_box() {
    let poll = |node| {
        let poll = || "poll".to_string();
        [
            Act::Wants(node, poll()),
            Act::Enters(node, poll()),
            Act::Leaves(false),
        ]
    };
    let drawn = |polls: Vec<[Act; 3]>| {
        let rows = polls.into_iter().flatten().map(|act| Row::Did(0, act));
        let diagram = Diagram::new(vec!["a".into()], Story::Threads(rows.collect()), "x");
        check_layout(&diagram);
        let file = diagram.svg_file("x");
        let svg = Document::parse(&file).unwrap();
        let more: Vec<String> = words(&svg, "does").iter().map(|&w| w.into()).collect();
        (count(&svg, "rect", "box n1 idle"), more)
    };
    let (boxes, more) = drawn(vec![poll(1); 9]);
    assert_eq!((boxes, more), (1, vec!["and 8 more times".into()]));
    assert_eq!(drawn(vec![poll(1); 2]), (2, vec![]));
    // Polls that alternate between two nodes' locks are not collapsed into one box.
    let (boxes, _) = drawn(vec![poll(1), poll(2), poll(1), poll(2)]);
    assert_eq!(boxes, 2);
}

#[test]
fn nothing_is_drawn_over_anything_else() {
    check_layout(&of_threads(
        &votes(["a thread with a name that is very long indeed", "b"]),
        "x",
    ));
    check_layout(&journey());
    // A critical section that contains a nested one, and is still open while another thread waits
    // for its lock.
    let did = |lane, act| Row::Did(lane, act);
    let rows = vec![
        did(0, Act::Enters(1, "finish a write".into())),
        did(0, Act::Sends(2, "RequestVote of term 1 to node 2".into())),
        did(0, Act::Wants(2, "handle a message".into())),
        did(0, Act::Enters(2, "handle a message".into())),
        did(0, Act::Changes("a change of very many words ".repeat(4))),
        did(0, Act::Leaves(false)),
        did(0, Act::Wants(1, "handle a message".into())),
        Row::LeftOut(4),
        did(1, Act::Wants(1, "campaign".into())),
    ];
    let diagram = Diagram::new(
        vec!["one".into(), "two".into()],
        Story::Threads(rows),
        DEADLOCK,
    );
    check_layout(&diagram);
}
