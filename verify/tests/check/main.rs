//! Tests `biglock_verify::user_checks` with wrong checks. Each must be rejected with a message that
//! names the remedy, and none may pass unnoticed.
//!
//! The tests exist only with `--cfg biglock_loom`; `.ci/run` has the command. They re-execute this
//! binary with the environment variable `MISUSED` set to the name of a list of checks. The child
//! process then runs that list as a user's program would.

#[cfg(biglock_loom)]
mod around_node;
#[cfg(biglock_loom)]
mod finer;
#[cfg(biglock_loom)]
mod misused;
#[cfg(biglock_loom)]
mod ordinary;
#[cfg(biglock_loom)]
mod output;
#[cfg(biglock_loom)]
mod services;
#[cfg(biglock_loom)]
mod state_machines;

#[cfg(not(biglock_loom))]
fn main() {}

#[cfg(biglock_loom)]
fn main() -> std::process::ExitCode {
    match std::env::var("MISUSED") {
        Ok(list) => misused::run(&list),
        Err(_) => trials::run(),
    }
}

#[cfg(biglock_loom)]
mod trials {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;
    use std::process::{Command, ExitCode};

    use biglock_verify::bugs::catalogue::{self, Check};
    use biglock_verify::report::Size;
    use biglock_verify::{cli, course};
    use libtest_mimic::{Arguments, Failed, Trial};

    type Tried = Result<(), Failed>;

    /// The lists in which a check has an invalid name or thread count, each with a substring of the
    /// expected error message.
    const REFUSED: [(&str, &str); 7] = [
        ("twice", "name twice: give each check a unique name"),
        ("spaced", "\"two words\" is not a valid name"),
        ("path", "\"a/b\" is not a valid name"),
        ("nameless", "\"\" is not a valid name"),
        ("option", "\"--list\" is not a valid name"),
        ("threadless", "has 0 threads: the number must be from 1"),
        ("crowd", "crowd has 5 threads: the number must be from 1"),
    ];

    pub fn run() -> ExitCode {
        let args = Arguments::from_args();
        let trial = |name: &str, run: fn() -> Tried| Trial::test(name, run);
        let mut trials = vec![
            trial(
                "counts of checks that are gone fail, and the rows are written",
                gone,
            ),
            trial("a goal that was missed is not what had to be found", missed),
            trial(
                "no two models, lessons or explorations have one name",
                models,
            ),
            trial("each good lesson has a wrong or wasteful twin", twins),
            trial("the default set finds every bug that a model finds", bugs),
        ];
        trials.extend(REFUSED.map(|(list, says)| {
            Trial::test(format!("the list {list} is refused"), move || {
                refused(list, says)
            })
        }));
        trials.extend(crate::output::trials());
        for list in ["judged", "ordinary"] {
            let (status, judged, wrong) = ran(list, Path::new(""), &["--list"]);
            assert_eq!(status, Some(0), "the list itself is refused: {wrong}");
            for name in names(&judged) {
                trials.push(Trial::test(name.clone(), move || is_judged(list, &name)));
            }
        }
        for list in ["around-node", "services", "state-machines", "finer"] {
            for line in ran(list, Path::new(""), &["--list"]).1.lines() {
                let (name, parts) = line.split_once(' ').expect("a name and a property");
                let (name, parts) = (name.to_string(), parts.trim().to_string());
                let title = format!("around a node: {name}");
                trials.push(Trial::test(title, move || has_verdict(list, &name, &parts)));
            }
        }
        libtest_mimic::run(&args, trials).exit_code()
    }

    /// The first word of each line.
    fn names(list: &str) -> Vec<String> {
        let names = list.lines().filter_map(|line| line.split(' ').next());
        names.map(String::from).collect()
    }

    /// Runs the named list of checks in a child process. Returns the exit status, standard output
    /// and standard error.
    fn ran(list: &str, golden: &Path, args: &[&str]) -> (Option<i32>, String, String) {
        let program = std::env::current_exe().expect("it runs");
        let mut command = Command::new(program);
        command
            .args(args)
            .env("MISUSED", list)
            .env("GOLDEN", golden);
        let output = command.output().expect("it can be started");
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        (
            output.status.code(),
            text(output.stdout),
            text(output.stderr),
        )
    }

    /// Checks that `list` is rejected with the message `says`, and that nothing is run or listed.
    fn refused(list: &str, says: &str) -> Tried {
        for args in [&[][..], &["--list"]] {
            let (code, out, err) = ran(list, Path::new(""), args);
            if code != Some(2) || !err.contains(says) || !out.is_empty() {
                return Err(format!("{code:?}\n{out}{err}").into());
            }
        }
        Ok(())
    }

    /// Runs one check, which must either hold or fail with the message that its `finds` declares.
    fn is_judged(list: &str, name: &str) -> Tried {
        let dir = tempfile::tempdir()?;
        let golden = dir.path().join("golden");
        match ran(list, &golden, &[name, "--exact", "--bless"]) {
            (Some(0), ..) => Ok(()),
            (code, out, err) => Err(format!("{code:?}\n{out}{err}").into()),
        }
    }

    /// Runs one check, and asserts that its verdict contains the `;`-separated `parts` in order. A
    /// part that starts with `!` must be absent instead. `parts` is also the check's property,
    /// which the output repeats, so those copies are removed before matching.
    fn has_verdict(list: &str, name: &str, parts: &str) -> Tried {
        let golden = tempfile::NamedTempFile::new()?;
        let (code, out, err) = ran(list, golden.path(), &[name, "--exact", "--bless"]);
        let fails = parts.starts_with("FAILED");
        assert_eq!(code, Some(fails.into()), "{out}{err}");
        let text = Vec::from_iter(out.split_whitespace()).join(" ");
        let text = text.replacen(parts, "", 1 + usize::from(fails));
        let verdict = &text[text.rfind("FAILED:").unwrap_or(0)..];
        let (absent, expected): (Vec<_>, Vec<_>) =
            parts.split(';').partition(|part| part.starts_with('!'));
        for part in absent {
            assert!(!verdict.contains(&part[1..]), "{part}: {out}");
        }
        crate::output::assert_in_order(verdict, &expected);
        Ok(())
    }

    fn missed() -> Tried {
        let dir = tempfile::tempdir()?;
        let golden = dir.path().join("golden");
        // A failed check keeps its count, whichever release stored it.
        for release in ["0.0.1", env!("CARGO_PKG_VERSION")] {
            let kept = format!("# counted by biglock-verify {release}\nmissed 7\n");
            fs::write(&golden, format!("{kept}gone 3\n"))?;
            let (code, out, _) = ran("missed", &golden, &["--bless"]);
            let counts = fs::read_to_string(&golden)?;
            if code != Some(1) || !out.contains("never reached: paid") || counts != kept {
                return Err(format!("{code:?}\n{out}\n{counts}").into());
            }
        }
        Ok(())
    }

    fn gone() -> Tried {
        let dir = tempfile::tempdir()?;
        let at = |name: &str| dir.path().join(name);
        fs::write(at("golden"), "gone 3\n")?;
        // Blessing a single check records its execution count, but keeps the stale entry `gone`.
        ran("sound", &at("golden"), &["sound", "--bless"]);
        let (json, report) = (at("rows.json"), at("report"));
        let args = [
            "--json",
            json.to_str().expect("UTF-8"),
            "--report",
            report.to_str().expect("UTF-8"),
        ];
        let (code, out, err) = ran("sound", &at("golden"), &args);
        let rows = fs::read_to_string(json).unwrap_or_default();
        let page = fs::read_to_string(report.join("index.html")).unwrap_or_default();
        let told = err.contains("these checks no longer exist")
            && err.contains("gone; `--bless` removes their counts");
        if code == Some(2)
            && told
            && rows.contains("\"sound\"")
            && page.contains("an expected count: gone.")
        {
            Ok(())
        } else {
            Err(format!("{code:?}\n{out}{err}{rows}{page}").into())
        }
    }

    /// Checks that names are unique, because a name both selects a check on the command line and
    /// identifies its stored execution count.
    fn models() -> Tried {
        let list = Command::new(env!("CARGO_BIN_EXE_biglock-verify"))
            .args(["--list", "--deep"])
            .output()?;
        let names = names(&String::from_utf8_lossy(&list.stdout));
        let mut seen = BTreeSet::new();
        let twice = names.iter().find(|name| !seen.insert(*name));
        match twice {
            Some(name) => Err(format!("two are called {name}").into()),
            None if names.len() < 50 => Err(format!("these are not all: {names:?}").into()),
            None => Ok(()),
        }
    }

    /// If a planted bug lists models that find it, at least one of those models must be part of a
    /// default `cargo verify` run.
    fn bugs() -> Tried {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut others = cli::declared();
        others.retain(|check| check.size != Size::Default);
        for bug in catalogue::read(&root)? {
            let is_model = |check: &&Check| matches!(check, Check::Model(_));
            let is_other = |check: &&Check| {
                others
                    .iter()
                    .any(|other| **check == Check::Model(other.name.into()))
            };
            let models = Vec::from_iter(bug.checks().filter(is_model));
            if !models.is_empty() && models.iter().all(is_other) {
                return Err(format!("{}: only larger checks find it: {models:?}", bug.id).into());
            }
        }
        Ok(())
    }

    /// Each good lesson of the course must have a *twin*: the same program without the line that
    /// the lesson teaches. Runs the course to confirm that the lesson is reported as good, and its
    /// twin as wrong or wasteful.
    fn twins() -> Tried {
        let output = Command::new(env!("CARGO_BIN_EXE_biglock-verify"))
            .args(["course", "--jobs", "1"])
            .output()?;
        let output = String::from_utf8_lossy(&output.stdout);
        let verdict_of = |name: &str| {
            let mut columns = output.lines().map(|line| line.split_once(' '));
            let line = columns.rfind(|line| line.is_some_and(|(first, _)| first == name));
            line.flatten().map(|(_, rest)| rest.trim_start())
        };
        let starts = |name: &str, verdicts: &[&str]| {
            let line = verdict_of(name);
            line.is_some_and(|line| verdicts.iter().any(|verdict| line.starts_with(verdict)))
        };
        for lesson in course::all() {
            let name = lesson.model.name;
            if lesson.conclusion.is_empty() {
                return Err(format!("{name} has no conclusion").into());
            }
            match lesson.twin {
                None if starts(name, &["wrong ", "correct but wasteful "]) => {}
                Some(twin)
                    if starts(name, &["good "])
                        && starts(twin, &["wrong ", "correct but wasteful "]) => {}
                twin => {
                    return Err(format!("{name}, with the twin {twin:?}:\n{output}").into());
                }
            }
        }
        Ok(())
    }
}
