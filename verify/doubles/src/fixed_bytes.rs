//! Detects format changes by checking a package's serialised types against the encodings stored in
//! its `samples.txt`.

use std::any::type_name;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use biglock::codec::{self, Malformed};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// One line of `samples.txt`: a value as certain releases encoded it.
pub struct Sample {
    /// The releases that wrote it.
    pub releases: &'static str,
    /// The name of its type.
    pub name: &'static str,
    /// Its binary encoding.
    pub bytes: Vec<u8>,
    /// Its JSON.
    pub json: &'static str,
}

impl Sample {
    /// Whether this is a `Batch` in the layout of release 0.1.0, which is still decoded but no
    /// longer written.
    pub fn is_former_batch(&self) -> bool {
        (self.name, self.releases) == ("Batch", "0.1.0")
    }
}

/// The samples in the text of a `samples.txt`.
pub fn samples(text: &'static str) -> Vec<Sample> {
    let sample = |line: &'static str| {
        let [releases, name, hex, json] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            panic!("not RELEASES TYPE BYTES JSON: {line}");
        };
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal digits");
        let bytes = (0..hex.len()).step_by(2).map(byte).collect();
        Sample {
            releases,
            name,
            bytes,
            json,
        }
    };
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .map(sample)
        .collect()
}

/// Checks the samples type by type, and tracks which types have been checked.
pub struct Checks {
    samples: Vec<Sample>,
    checked: BTreeSet<String>,
}

impl Checks {
    /// Creates a checker for `samples`, with no type checked yet.
    pub fn of(samples: Vec<Sample>) -> Checks {
        Checks {
            samples,
            checked: BTreeSet::new(),
        }
    }

    /// Checks that all samples of `T` still decode and encode as recorded. `T` must have at least
    /// one sample, and an enum must have a sample of each variant.
    pub fn check<T: Serialize + DeserializeOwned>(&mut self) {
        let path = type_name::<T>().split('<').next().unwrap();
        let name = path.rsplit("::").next().unwrap();
        let samples: Vec<&Sample> = self
            .samples
            .iter()
            .filter(|sample| sample.name == name)
            .collect();
        assert!(!samples.is_empty(), "add a line for {name} to samples.txt");
        for sample in &samples {
            check_sample::<T>(sample);
        }
        for variant in variants::<T>() {
            let quoted = format!("\"{variant}\"");
            let has_variant =
                |sample: &&Sample| sample.json.trim_start_matches('{').starts_with(&quoted);
            assert!(
                samples.iter().any(has_variant),
                "add a line for {name}::{variant} to samples.txt"
            );
        }
        self.checked.insert(name.into());
    }

    /// Marks the type `name` as checked without requiring samples. Use this for a type that is
    /// public only because other Biglock packages need it.
    pub fn exempt(&mut self, name: &str) {
        self.checked.insert(name.into());
    }

    /// Asserts that every type with a sample was checked, and so was every public serialisable type
    /// in the packages under `dir`.
    pub fn assert_complete(self, dir: &str) {
        let source = source_of(Path::new(dir));
        assert_eq!(
            serialisable_types(&source),
            self.checked,
            "each public type that can be serialised needs fixed bytes"
        );
        for Sample { name, .. } in self.samples {
            assert!(self.checked.contains(name), "{name} is not checked");
        }
    }
}

fn check_sample<T: Serialize + DeserializeOwned>(sample: &Sample) {
    let Sample {
        name, bytes, json, ..
    } = sample;
    let from_bytes: T = codec::decode(bytes).unwrap_or_else(|why| panic!("{name} {json}: {why}"));
    let from_json: T =
        serde_json::from_str(json).unwrap_or_else(|why| panic!("{name} {json}: {why}"));
    let encoded = codec::encode(&from_bytes);
    assert_eq!(encoded, codec::encode(&from_json), "{name} {json}");
    if !sample.is_former_batch() {
        assert_eq!(encoded, *bytes, "{name} {json}");
        assert_eq!(serde_json::to_string(&from_json).unwrap(), *json, "{name}");
    }
    // Truncated input and trailing bytes must be rejected. `Batch` has separate tests for this.
    if *name != "Batch" {
        let error = |bytes: &[u8]| codec::decode::<T>(bytes).err();
        for length in 0..bytes.len() {
            assert_eq!(
                error(&bytes[..length]),
                Some(Malformed::Truncated),
                "{name} {json}"
            );
        }
        assert_eq!(
            error(&[&bytes[..], &[0]].concat()),
            Some(Malformed::Trailing),
            "{name} {json}"
        );
    }
}

/// Returns the variant names of the enum `T`, parsed from serde's "unknown variant" error message.
/// The list is empty if `T` is not an enum.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    let error = serde_json::from_str::<T>("\"?\"").err();
    let error = error.map(|error| error.to_string()).unwrap_or_default();
    let list = error.strip_prefix("unknown variant `?`").unwrap_or("");
    list.split('`')
        .skip(1)
        .step_by(2)
        .map(String::from)
        .collect()
}

/// Concatenates all Rust source files under `path`, except for binaries, tests and examples.
fn source_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    if name.as_encoded_bytes().starts_with(b".") {
        return String::new();
    }
    if path.extension() == Some("rs".as_ref()) {
        return fs::read_to_string(path).unwrap();
    }
    let is_skipped = |name| path.ends_with(name);
    if !path.is_dir()
        || ["bin", "examples", "target", "tests"]
            .iter()
            .any(is_skipped)
    {
        return String::new();
    }
    let children = fs::read_dir(path)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    children.map(|child| source_of(&child)).collect()
}

/// The public types that derive or implement a trait of serde.
fn serialisable_types(source: &str) -> BTreeSet<String> {
    let code = source
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let words = code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let (mut public, mut serialisable) = (BTreeSet::new(), BTreeSet::new());
    let (mut in_attributes, mut derived) = (false, false);
    for at in 0..words.len() {
        match words[at..] {
            ["derive", ..] => in_attributes = true,
            ["Serialize", "for", name, ..] | ["Deserialize", _, "for", name, ..] => {
                serialisable.insert(name);
            }
            ["Serialize" | "Deserialize", ..] => derived |= in_attributes,
            ["pub", "struct" | "enum", name, ..] => {
                public.insert(name);
                serialisable.extend(derived.then_some(name));
            }
            ["struct" | "enum", ..] => (in_attributes, derived) = (false, false),
            _ => {}
        }
    }
    public
        .intersection(&serialisable)
        .map(|name| name.to_string())
        .collect()
}

#[test]
fn new_types_and_variants_are_found() {
    let source = "
        use serde::Serialize;
        #[derive(Clone)] pub struct Plain;
        #[derive(Clone, Serialize)] #[non_exhaustive] pub enum Derived {}
        #[derive(Serialize)] pub(crate) struct Private;
        pub struct ByHand;
        impl<'de> Deserialize<'de> for ByHand {}";
    assert_eq!(
        Vec::from_iter(serialisable_types(source)),
        ["ByHand", "Derived"]
    );
    assert_eq!(variants::<Result<u8, u8>>(), ["Ok", "Err"]);
}
