//! Tests the catalogue with the real pages of the planted bugs, and with invalid pages.

use super::*;
use crate::diagram::{Diagram, Story};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[test]
fn every_page_can_be_read_and_every_change_applies() {
    let bugs = read(&root()).unwrap();
    assert!(bugs.len() >= 20, "the catalogue has {} pages", bugs.len());
    let source = Source::read(&root()).unwrap();
    let errors = bugs.iter().filter_map(|bug| bug.plant_in(&source).err());
    let errors: Vec<String> = errors.collect();
    assert!(errors.is_empty(), "{}", errors.join("\n\n"));
}

#[test]
fn every_change_is_the_same_with_other_paths_comments_and_indentation() {
    let source = Source::read(&root()).unwrap();
    let moved = |path: &Path| Path::new("moved").join(path);
    let rewritten = |text: &str| -> String {
        let lines = text.lines().map(str::trim);
        let lines = lines.filter(|line| !line.starts_with("//"));
        lines.map(|line| format!("// New.\n\t{line}\n")).collect()
    };
    let files = source.files();
    let other = Source::of(files.map(|(path, text)| (moved(path), rewritten(text))));
    let code = |text: &str| code::of_lines(text.lines()).concat();
    for bug in read(&root()).unwrap() {
        // The test above reports these.
        let Ok(here) = bug.plant_in(&source) else {
            continue;
        };
        let there = bug.plant_in(&other).unwrap();
        let here = here.iter().map(|(path, text)| (moved(path), code(text)));
        let there = there.iter().map(|(path, text)| (path.clone(), code(text)));
        assert!(here.eq(there), "{}", bug.id);
    }
}

#[test]
fn a_checkout_with_crlf_has_the_same_bugs() {
    let crlf = |text: &str| -> String { text.lines().flat_map(|line| [line, "\r\n"]).collect() };
    let code = |(_, text): &(PathBuf, String)| code::of_lines(text.lines());
    let source = Source::read(&root()).unwrap();
    let other = Source::of(source.files().map(|(path, text)| (path.into(), crlf(text))));
    for bug in read(&root()).unwrap() {
        let page = crlf(&fs::read_to_string(&bug.page).unwrap());
        let mut same = Bug::parse(&bug.page, &page).unwrap();
        same.read_diagram_data().unwrap();
        assert_eq!(same, bug);
        let [here, there] =
            [&source, &other].map(|source| bug.plant_in(source).unwrap_or_default());
        assert!(
            here.iter().map(code).eq(there.iter().map(code)),
            "{}",
            bug.id
        );
    }
}

/// The diagram on a page must match its JSON file, because `--bless` writes both together.
#[test]
fn only_the_pages_of_the_course_have_a_diagram_and_its_data() {
    let bugs = read(&root()).unwrap();
    let mut kept = Vec::new();
    for bug in &bugs {
        let again = format!("`cargo verify bugs {} --exact --redraw`", bug.id);
        let bless = format!("run `cargo verify bugs {} --exact --bless`", bug.id);
        assert_eq!(bug.picture.is_some(), bug.is_of_course(&root()), "{bless}");
        let Some(picture) = &bug.picture else {
            continue;
        };
        assert_eq!(*picture, picture.without_line_numbers(), "{bless}");
        let mut drawn = bug.checks().filter(|check| check.is_drawn());
        let by = drawn.next().unwrap_or(&bug.check);
        assert_eq!(picture.by, *by, "{}: {again}", bug.id);
        let says = if *by == bug.check {
            &bug.says
        } else {
            &bug.also.iter().find(|(check, _)| check == by).unwrap().1
        };
        let is_quoted = match &picture.drawing {
            Some(drawing) => drawing.says(says),
            None => picture.text.contains(says),
        };
        assert!(is_quoted, "{}: {says:?} is not in its picture", bug.id);
        let text = picture.drawing.as_ref().map(|drawing| drawing.text());
        let text = text.as_ref().map(|text| text.trim_end());
        let wanted = by.is_drawn().then_some(&picture.text[..]);
        assert_eq!(text, wanted, "{}: {again}", bug.id);
        kept.extend(by.is_drawn().then(|| bug.diagram_file()));
    }
    let files = crate::dir::list(&root().join("verify/bugs/drawings"), &["json"]).unwrap();
    kept.sort();
    assert_eq!(files, kept, "a drawing of no page");
}

#[test]
fn the_picture_of_the_lost_wake_up_shows_its_stored_execution() {
    let bug = read(&root())
        .unwrap()
        .into_iter()
        .find(|bug| bug.id == "M1");
    let drawing = bug.unwrap().picture.unwrap().drawing.unwrap();
    let (new, path) = (drawing.svg_file("M1"), root().join("docs/lost-wake-up.svg"));
    if std::env::var_os("BIGLOCK_GOLDEN").is_some() {
        fs::write(&path, &new).unwrap();
    }
    assert!(
        fs::read_to_string(path).unwrap().lines().eq(new.lines()),
        "run: BIGLOCK_GOLDEN=1 cargo test -p biglock-verify-report lost_wake_up"
    );
}

#[test]
fn a_diagram_of_another_check_names_that_check() {
    let page =
        "# X1: x\n\n| found by | the test `a::b` of `p --test q` |\n| says | s |\n\n```diff\n```\n";
    let bug = |page: &str| Bug::parse(Path::new("x.md"), page).unwrap();
    assert_eq!(bug(page).picture, None);
    let by = |by: Check| StoredDiagram {
        by,
        text: "one\n```\ntwo".into(),
        drawing: None,
    };
    let cheapest = bug(page).check;
    let mut blessed = page.to_string();
    for by in [
        by(cheapest.clone()),
        by(Check::Model("orders-x".into())),
        by(Check::Compiler("E0502".into())),
    ] {
        blessed = stored_diagram::with_diagram(&blessed, &by, &cheapest);
        let sentence = blessed.contains("Drawn by ");
        assert_eq!(sentence, by.by != cheapest, "{blessed}");
        assert_eq!(bug(&blessed).picture, Some(by));
    }
}

const EMPTY_PAGE: &str = "# X1: x\n\n| found by | the model `m` |\n| says | s |\n\n```diff\n```\n";

/// Writes a page without a diagram. Returns a function that reads the page.
fn empty_page(dir: &Path) -> impl Fn() -> Bug {
    let page = dir.join("X1-x.md");
    fs::write(&page, EMPTY_PAGE).unwrap();
    move || {
        let mut bug = Bug::parse(&page, &fs::read_to_string(&page).unwrap()).unwrap();
        bug.read_diagram_data().unwrap();
        bug
    }
}

#[test]
fn the_data_of_a_diagram_is_stored_and_removed_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let read = empty_page(dir.path());
    let drawing = Diagram::new(Vec::new(), Story::Threads(Vec::new()), "s");
    let mut new = StoredDiagram {
        by: Check::Model("m".into()),
        text: "X s".into(),
        drawing: Some(drawing),
    };
    for _ in 0..2 {
        read().bless(&new).unwrap();
        assert_eq!(read().picture.as_ref(), Some(&new));
        assert_eq!(read().diagram_file().exists(), new.drawing.is_some());
        new.drawing = None;
    }
    new.drawing = Some(Diagram::new(Vec::new(), Story::Threads(Vec::new()), "s"));
    read().bless(&new).unwrap();
    read().remove_diagram().unwrap();
    assert_eq!(fs::read_to_string(read().page).unwrap(), EMPTY_PAGE);
    assert!(!read().diagram_file().exists());
}

#[test]
fn a_page_is_drawn_again_from_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let read = empty_page(dir.path());
    assert!(!read().redraw().unwrap(), "there is no diagram");
    let drawing = Diagram::new(vec!["one".into()], Story::Threads(Vec::new()), "it broke");
    let old = StoredDiagram {
        by: Check::Model("m".into()),
        text: "an old diagram".into(),
        drawing: Some(drawing.clone()),
    };
    read().bless(&old).unwrap();
    assert!(read().redraw().unwrap());
    let redrawn = read().picture.unwrap();
    assert_eq!(redrawn.text, drawing.text().trim_end());
    assert_eq!(redrawn.drawing, Some(drawing));
    assert!(!read().redraw().unwrap(), "nothing is left to change");
}

#[test]
fn the_diagram_is_of_the_cheapest_check_that_draws() {
    let bug = |found_by: &str| {
        let rows = "| also found by | the test `c` of `p --test q`, which says `t` |\n\
                    | also found by | the model `checker-x`, which says `u` |\n\
                    | also found by | the model `n`, which says `v` |\n\
                    | also found by | the model `o`, which says `w` |\n";
        let page =
            format!("# X1: x\n\n| found by | {found_by} |\n| says | s |\n{rows}\n```diff\n```\n");
        Bug::parse(Path::new("x.md"), &page).unwrap()
    };
    let other = bug("the test `a::b` of `p --test q`").by_who_draws();
    let other = other.map(|bug| (bug.check, bug.says));
    assert_eq!(other, Some((Check::Model("n".into()), "v".into())));
    assert_eq!(bug("the model `m`").by_who_draws(), None);
}

#[test]
fn a_change_that_no_longer_applies_is_an_error() {
    let page = "# X1: x\n\n| found by | the model `m` |\n| says | s |\n\n```diff\n--- a/core/src/lib.rs\n+++ b/core/src/lib.rs\n\
                @@ -1,1 +1,1 @@\n-no such line\n+another\n```\n";
    let bug = Bug::parse(Path::new("x.md"), page).unwrap();
    assert!(
        bug.plant(&root())
            .unwrap_err()
            .contains("no longer applies")
    );
}

#[test]
fn a_page_names_what_finds_its_bug() {
    let check = |found_by: &str| {
        let page = format!("# X1: x\n\n| found by | {found_by} |\n| says | s |\n\n```diff\n```\n");
        Bug::parse(Path::new("x.md"), &page).map(|bug| bug.check)
    };
    assert_eq!(check("the model `m`"), Ok(Check::Model("m".into())));
    assert_eq!(
        check("the compiler, `error[E0502]`"),
        Ok(Check::Compiler("E0502".into()))
    );
    let test = Check::Test {
        package: "p".into(),
        target: "t".into(),
        name: "a::b".into(),
    };
    assert_eq!(check("the test `a::b` of `p --test t`"), Ok(test));
    assert!(check("the test `a::b` of `p`").is_err());
}

#[test]
fn a_page_may_name_others_that_find_its_bug() {
    let bug = |rows: &str| {
        let page = format!(
            "# X1: x\n\n| found by | the model `m` |\n| says | s |\n{rows}\n```diff\n```\n"
        );
        Bug::parse(Path::new("x.md"), &page)
    };
    let two = bug("| also found by | the model `n`, which says `t` |\n\
         | also found by | the test `a::b` of `p --test q`, which says `u v` |\n");
    let others: Vec<Bug> = two.unwrap().by_others().collect();
    let found: Vec<_> = others
        .iter()
        .map(|bug| (bug.check.to_string(), &bug.says[..]))
        .collect();
    assert_eq!(found, [("n".into(), "t"), ("a::b".into(), "u v")]);
    assert!(bug("| also found by | the model `n` |\n").is_err());
    assert!(bug("| also found by | luck, which says `t` |\n").is_err());
    assert_eq!(bug("").unwrap().also, []);
}

#[test]
fn a_page_without_its_parts_is_an_error() {
    for page in [
        "",
        "# X1: x\n",
        "# X1: x\n\n| found by | luck |\n| says | s |\n",
    ] {
        assert!(Bug::parse(Path::new("x.md"), page).is_err(), "{page:?}");
    }
}

#[test]
fn every_page_names_a_check_that_does_not_see_its_bug() {
    for bug in read(&root()).unwrap() {
        assert!(!bug.not_seen_by.is_empty(), "{}", bug.id);
        let compiles = !matches!(bug.check, Check::Compiler(_));
        assert_eq!(
            !bug.unseen.is_empty(),
            compiles,
            "{}: {:?}",
            bug.id,
            bug.not_seen_by
        );
        assert!(
            !bug.checks().any(|check| bug.unseen.contains(check)),
            "{}",
            bug.id
        );
    }
}

#[test]
fn every_drawing_fits_the_screen_with_all_its_words() {
    let words = |text: &str| -> Vec<String> {
        let words = text.split(|c: char| !c.is_alphanumeric());
        words
            .filter(|word| word.len() > 1)
            .map(String::from)
            .collect()
    };
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let bugs = super::read(&root).unwrap().into_iter();
    for drawing in bugs.filter_map(|bug| bug.picture?.drawing) {
        let text = drawing.screen_text();
        crate::output::layout::assert_fits(&text);
        assert_eq!(words(&text), words(&drawing.text()));
    }
}
