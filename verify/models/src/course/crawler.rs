//! The web crawler: several threads fetch each page once, although many pages link to it.
//!
//! The lecture has three versions: a serial one, one with a lock, and one with a channel, in which
//! only a coordinator knows which pages were fetched. The serial version is correct but slow,
//! because it fetches one page at a time even when it already knows several links.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use biglock::lock::Outside;

use super::channel::Channel;
use super::{Chapter, Lesson, Lock, State, Waste, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["lock-3"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-crawler-serial",
        "one thread fetches each page once, as the other versions must, but one after the other",
        1,
        "waste: one thread fetches all pages",
        one_by_one,
    )
    .lecture("A serial crawler is correct, but it waits for one page while it could fetch others.")
    .serial(),
    RULES.flawed(
        "course-crawler-two-sections",
        "a page is checked in one critical section and marked in the next, and is fetched twice",
        2,
        "a page is fetched twice",
        |world| with_lock(world, in_two_sections),
    )
    .lecture("Two threads that check a page before one of them marks it both fetch it."),
    RULES.lesson(
        "course-crawler-mutex",
        "a page is checked and marked in one critical section, and is fetched once",
        2,
        &["the links of 3 by 1", "the links of 3 by 2"],
        "course-crawler-two-sections",
        |world| with_lock(world, in_one_section),
    )
    .lecture("The lock makes check and mark one step, so only one thread finds the page new."),
    RULES.flawed(
        "course-crawler-uncounted",
        "a coordinator does not count open requests, and waits for ever for more links",
        4,
        "? still waits for an item",
        |world| with_channels(world, false),
    )
    .rules(&["lock-3", "ends"])
    .lecture("A coordinator that does not count its workers does not know when the work is done."),
    RULES.lesson(
        "course-crawler-channel",
        "a coordinator tracks pages and counts open requests; when none is left, all threads end",
        4,
        &["an item"],
        "course-crawler-uncounted",
        |world| with_channels(world, true),
    )
    .lecture("If only the coordinator uses the set of fetched pages, the set needs no lock."),
];

/// The links of each page. Pages 1 and 2 both link to 3, and 3 links back to 0.
const LINKS: [&[u8]; 4] = [&[1, 2], &[3], &[3], &[0]];

/// The number of pages on the longest chain of links: page 0, then page 1 or 2, then page 3.
const LONGEST_PATH: usize = 3;

/// The diagram's label for fetching each page.
const FETCH: [&str; 4] = [
    "fetch page 0",
    "fetch page 1",
    "fetch page 2",
    "fetch page 3",
];

/// The simulated web. It records which thread fetched each page, but only for the model's
/// assertions. The crawlers do not use that record.
#[derive(Clone)]
struct Web {
    world: World,
    fetched: Arc<Mutex<BTreeMap<u8, &'static str>>>,
}

impl Web {
    fn new(world: &World) -> Web {
        let world = world.clone();
        let fetched = Arc::default();
        Web { world, fetched }
    }

    /// Fetches a page and returns its links. A real fetch is slow, so the caller must not hold a
    /// lock.
    fn fetch(&self, outside: &Outside, page: u8) -> &'static [u8] {
        self.world.note(outside.thread(), FETCH[usize::from(page)]);
        let mut fetched = self.fetched.lock().expect("no thread panics");
        let first = fetched.insert(page, outside.thread());
        assert!(first.is_none(), "a page is fetched twice: page {page}");
        LINKS[usize::from(page)]
    }

    /// Asserts that every page was fetched. Also reports the crawler as wasteful if one thread
    /// fetched more than `LONGEST_PATH` pages, because some of those pages could have been fetched
    /// in parallel.
    fn judge(&self, waste: Waste) {
        let fetched = self.fetched.lock().expect("no thread panics");
        let pages: Vec<u8> = fetched.keys().copied().collect();
        assert_eq!(pages, [0, 1, 2, 3], "every page is fetched");
        let by = |thread: &str| fetched.values().filter(|by| **by == thread).count();
        let most = fetched.values().map(|thread| by(thread)).max();
        waste.check(most > Some(LONGEST_PATH), "one thread fetches all pages");
    }
}

/// The serial version.
fn serial(web: &Web, outside: &Outside, page: u8, fetched: &mut BTreeSet<u8>) {
    if fetched.insert(page) {
        for &link in web.fetch(outside, page) {
            serial(web, outside, link, fetched);
        }
    }
}

fn one_by_one(world: &World) {
    let waste = Waste::search(world);
    let web = Web::new(world);
    serial(&web, &Outside::claim("crawler"), 0, &mut BTreeSet::new());
    web.judge(waste);
}

#[derive(Clone, PartialEq)]
struct Fetched {
    pages: BTreeSet<u8>,
}

impl State for Fetched {
    fn show(&self) -> String {
        format!("fetched: {:?}", self.pages)
    }
}

/// Marks a page as fetched. Returns true if it was not marked yet, so the caller should fetch it.
type Claim = fn(&Lock<Fetched>, &mut Outside, u8) -> bool;

fn in_two_sections(fetched: &Lock<Fetched>, outside: &mut Outside, page: u8) -> bool {
    let was = fetched.enter(outside, "was it fetched?", |fetched| {
        fetched.pages.contains(&page)
    });
    if !was {
        fetched.enter(outside, "note it", |fetched| fetched.pages.insert(page));
    }
    !was
}

fn in_one_section(fetched: &Lock<Fetched>, outside: &mut Outside, page: u8) -> bool {
    fetched.enter(outside, "claim it", |fetched| fetched.pages.insert(page))
}

/// The crawler whose threads share the set of fetched pages under a lock. The model starts after
/// page 0 has been fetched, with one thread for each of that page's links.
fn with_lock(world: &World, claim: Claim) {
    let waste = Waste::search(world);
    let web = Web::new(world);
    let judged = web.clone();
    world.finally(move || judged.judge(waste));
    let start = web.fetch(&Outside::claim("start"), 0);
    let fetched = lock(world, "fetched", Fetched { pages: [0].into() });
    for (name, &page) in ["crawler 1", "crawler 2"].into_iter().zip(start) {
        let (there, web, fetched) = (world.clone(), web.clone(), fetched.clone());
        world.thread(name, move |outside| {
            let mut left = vec![page];
            while let Some(page) = left.pop() {
                if claim(&fetched, outside, page) {
                    left.extend(web.fetch(outside, page));
                    if page == 3 {
                        there.reached(match name {
                            "crawler 1" => "the links of 3 by 1",
                            _ => "the links of 3 by 2",
                        });
                    }
                }
            }
        });
    }
}

impl State for &'static [u8] {
    fn show(&self) -> String {
        format!("links {self:?}")
    }
}

/// The crawler whose workers send the links that they find to a coordinator. The model starts after
/// page 0 has been fetched, with one worker for each of that page's two links. A third worker
/// fetches the pages that are found later.
fn with_channels(world: &World, counts: bool) {
    let waste = Waste::search(world);
    let web = Web::new(world);
    let judged = web.clone();
    world.finally(move || judged.judge(waste));
    let start = web.fetch(&Outside::claim("start"), 0);
    // The buffers are large enough that no sender ever blocks.
    let found = Channel::<&'static [u8]>::new(world, "found links", 4);
    let later = Channel::<u8>::new(world, "to fetch", 4);
    for (name, &page) in ["worker 1", "worker 2"].into_iter().zip(start) {
        let (web, found) = (web.clone(), found.clone());
        world.thread(name, move |outside| {
            let links = web.fetch(outside, page);
            found.send(outside, links);
        });
    }
    let (to_fetch, links_of) = (later.clone(), found.clone());
    world.thread("worker 3", move |outside| {
        while let Some(page) = to_fetch.receive(outside) {
            let links = web.fetch(outside, page);
            links_of.send(outside, links);
        }
    });
    world.thread("coordinator", move |outside| {
        // Only the coordinator uses these, so no lock is needed.
        let mut fetched = BTreeSet::from([0, 1, 2]);
        let mut outstanding = 2;
        while outstanding > 0 || !counts {
            let links = found.receive(outside).expect("it stays open");
            outstanding -= 1;
            for &link in links {
                if fetched.insert(link) {
                    later.send(outside, link);
                    outstanding += 1;
                }
            }
        }
        later.close(outside);
    });
}
