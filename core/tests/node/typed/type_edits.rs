//! A property test: a value that is read after a random edit of its type comes out as the same
//! value, or as an error. The types exist at run time, and call serde as derived code does.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

use biglock::typed::{self, Command, Queryable, State, Typed};
use biglock::{Applied, StateMachine, Time, codec};
use biglock_doubles::sweep;
use fastrand::Rng;
use serde::de::{DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};
use serde::ser::{SerializeStruct, SerializeTuple};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

type Name = &'static str;

static NAMES: [Name; 8] = ["a", "b", "c", "d", "from", "to", "cents", "account"];

#[derive(Clone, Debug, PartialEq)]
enum Type {
    /// The type of this example.
    Leaf(Leaf),
    Option(Box<Type>),
    List(Box<Type>),
    /// A map from `u8`.
    Map(Box<Type>),
    Tuple(Vec<Type>),
    Struct(Vec<(Name, Type)>),
    Enum(Vec<(Name, Type)>),
}

#[derive(Clone, Debug, PartialEq)]
enum Leaf {
    Unit,
    Bool(bool),
    U8(u8),
    U32(u32),
    I32(i32),
    U64(u64),
    I64(i64),
    Text(String),
}

/// A value. A variant has its position, which is not part of its meaning.
#[derive(Clone, Debug)]
enum Value {
    Leaf(Leaf),
    Option(Option<Box<Value>>),
    List(Vec<Value>),
    Map(BTreeMap<u8, Value>),
    Tuple(Vec<Value>),
    Struct(Vec<(Name, Value)>),
    Variant(u32, Name, Box<Value>),
}

/// Small numbers, so that one kind's bytes often decode as another kind.
fn leaves(random: &mut Rng) -> [Leaf; 8] {
    let small = random.u8(..3);
    [
        Leaf::Unit,
        Leaf::Bool(small == 1),
        Leaf::U8(small),
        Leaf::U32(small.into()),
        Leaf::I32(small.into()),
        Leaf::U64(small.into()),
        Leaf::I64(small.into()),
        Leaf::Text("\0".repeat(small.into())),
    ]
}

fn unused_name(random: &mut Rng, parts: &[(Name, Type)]) -> Name {
    let is_free = |name: &&Name| parts.iter().all(|(used, _)| used != *name);
    let free = Vec::from_iter(NAMES.iter().filter(is_free));
    free[random.usize(..free.len())]
}

impl Type {
    fn random(random: &mut Rng, depth: u8) -> Type {
        let kind = if depth == 0 { 9 } else { random.u8(..10) };
        let inner = |random: &mut Rng| Type::random(random, depth - 1);
        let parts = |random: &mut Rng| {
            let mut parts = Vec::new();
            for _ in 0..random.u8(1..5) {
                parts.push((unused_name(random, &parts), inner(random)));
            }
            parts
        };
        match kind {
            0 => Type::Option(inner(random).into()),
            1 => Type::List(inner(random).into()),
            2 => Type::Map(inner(random).into()),
            3 => Type::Tuple(parts(random).into_iter().map(|part| part.1).collect()),
            4 | 5 => Type::Struct(parts(random)),
            6 | 7 => Type::Enum(parts(random)),
            _ => Type::Leaf(leaves(random)[random.usize(..8)].clone()),
        }
    }

    fn value(&self, random: &mut Rng) -> Value {
        let count = random.u8(..4);
        match self {
            Type::Leaf(example) => {
                let same =
                    |leaf: &Leaf| std::mem::discriminant(leaf) == std::mem::discriminant(example);
                Value::Leaf(leaves(random).into_iter().find(same).unwrap())
            }
            Type::Option(inner) => Value::Option((count > 0).then(|| inner.value(random).into())),
            Type::List(inner) => Value::List((0..count).map(|_| inner.value(random)).collect()),
            Type::Map(inner) => {
                Value::Map((0..count).map(|key| (key, inner.value(random))).collect())
            }
            Type::Tuple(parts) => Value::Tuple(parts.iter().map(|it| it.value(random)).collect()),
            Type::Struct(parts) => {
                let fields = parts.iter().map(|(name, it)| (*name, it.value(random)));
                Value::Struct(fields.collect())
            }
            Type::Enum(parts) => {
                let index = random.usize(..parts.len());
                let (name, inner) = &parts[index];
                Value::Variant(index as u32, name, inner.value(random).into())
            }
        }
    }

    /// Makes one edit, here or in a part.
    fn edit(&mut self, random: &mut Rng) {
        let (descends, new) = (random.bool(), Type::random(random, 1));
        match self {
            Type::Option(inner) | Type::List(inner) | Type::Map(inner) if descends => {
                inner.edit(random);
            }
            Type::Tuple(parts) => {
                let [a, b] = [(); 2].map(|()| random.usize(..parts.len()));
                match random.u8(..3) {
                    _ if descends => parts[a].edit(random),
                    0 => parts.swap(a, b),
                    1 if parts.len() > 1 => drop(parts.remove(a)),
                    _ => parts.insert(a, new),
                }
            }
            Type::Struct(parts) | Type::Enum(parts) => {
                let [a, b] = [(); 2].map(|()| random.usize(..parts.len()));
                let name = unused_name(random, parts);
                match random.u8(..6) {
                    _ if descends => parts[a].1.edit(random),
                    0 => parts.swap(a, b),
                    1 if parts.len() > 1 => drop(parts.remove(a)),
                    2 => parts[a].0 = name,
                    3 => parts.insert(a, (name, parts[a].1.clone())),
                    4 => parts.push((name, new)),
                    _ => parts.insert(a, (name, new)),
                }
            }
            _ => {
                *self = match random.u8(..5) {
                    0 => Type::Option(self.clone().into()),
                    1 => Type::List(self.clone().into()),
                    2 => Type::Struct(vec![("a", self.clone())]),
                    _ => new,
                };
            }
        }
    }
}

impl Value {
    /// What the value means to a program: fields and variants count by their names. The fields of a
    /// tuple count by their positions, so swapping two of one kind is no edit.
    fn meaning(&self) -> String {
        let all = |values: &[Value]| Vec::from_iter(values.iter().map(Value::meaning)).join(",");
        match self {
            Value::Leaf(leaf) => format!("{leaf:?}"),
            Value::Option(inner) => format!("{:?}", inner.as_ref().map(|it| it.meaning())),
            Value::List(values) => format!("[{}]", all(values)),
            Value::Tuple(values) => format!("({})", all(values)),
            Value::Map(map) => {
                let entries = map.iter().map(|(key, value)| (key, value.meaning()));
                format!("map {:?}", BTreeMap::from_iter(entries))
            }
            Value::Struct(fields) => {
                let fields = fields.iter().map(|(name, value)| (name, value.meaning()));
                format!("{:?}", BTreeMap::from_iter(fields))
            }
            Value::Variant(_, name, inner) => format!("{name}<{}>", inner.meaning()),
        }
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Value::Leaf(Leaf::Unit) => ().serialize(to),
            Value::Leaf(Leaf::Bool(it)) => it.serialize(to),
            Value::Leaf(Leaf::U8(it)) => it.serialize(to),
            Value::Leaf(Leaf::U32(it)) => it.serialize(to),
            Value::Leaf(Leaf::I32(it)) => it.serialize(to),
            Value::Leaf(Leaf::U64(it)) => it.serialize(to),
            Value::Leaf(Leaf::I64(it)) => it.serialize(to),
            Value::Leaf(Leaf::Text(it)) => it.serialize(to),
            Value::Option(it) => it.serialize(to),
            Value::List(it) => it.serialize(to),
            Value::Map(it) => it.serialize(to),
            Value::Tuple(values) => {
                let mut tuple = to.serialize_tuple(values.len())?;
                values
                    .iter()
                    .try_for_each(|it| tuple.serialize_element(it))?;
                tuple.end()
            }
            Value::Struct(fields) => {
                let mut all = to.serialize_struct("Struct", fields.len())?;
                fields
                    .iter()
                    .try_for_each(|(name, it)| all.serialize_field(name, it))?;
                all.end()
            }
            Value::Variant(index, name, it) => {
                to.serialize_newtype_variant("Enum", *index, name, it)
            }
        }
    }
}

impl<'de> DeserializeSeed<'de> for &Type {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        let leaf = match self {
            Type::Leaf(Leaf::Unit) => <()>::deserialize(from).map(|()| Leaf::Unit),
            Type::Leaf(Leaf::Bool(_)) => bool::deserialize(from).map(Leaf::Bool),
            Type::Leaf(Leaf::U8(_)) => u8::deserialize(from).map(Leaf::U8),
            Type::Leaf(Leaf::U32(_)) => u32::deserialize(from).map(Leaf::U32),
            Type::Leaf(Leaf::I32(_)) => i32::deserialize(from).map(Leaf::I32),
            Type::Leaf(Leaf::U64(_)) => u64::deserialize(from).map(Leaf::U64),
            Type::Leaf(Leaf::I64(_)) => i64::deserialize(from).map(Leaf::I64),
            Type::Leaf(Leaf::Text(_)) => String::deserialize(from).map(Leaf::Text),
            Type::Option(_) => return from.deserialize_option(self),
            Type::List(_) => return from.deserialize_seq(self),
            Type::Map(_) => return from.deserialize_map(self),
            Type::Tuple(parts) => return from.deserialize_tuple(parts.len(), self),
            Type::Struct(parts) => return from.deserialize_struct("", &NAMES[..parts.len()], self),
            Type::Enum(parts) => return from.deserialize_enum("", &NAMES[..parts.len()], self),
        };
        leaf.map(Value::Leaf)
    }
}

impl<'de> Visitor<'de> for &Type {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Option(None))
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        let Type::Option(inner) = self else {
            unreachable!()
        };
        Ok(Value::Option(Some(inner.deserialize(from)?.into())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        // A misread length of a list of units would otherwise keep the control case busy.
        let count = from.size_hint().filter(|&count| count < 100);
        let count = count.ok_or_else(|| serde::de::Error::custom("too long"))?;
        let mut next = |of: &Type| from.next_element_seed(of).map(Option::unwrap);
        Ok(match self {
            Type::List(inner) => {
                Value::List((0..count).map(|_| next(inner)).collect::<Result<_, _>>()?)
            }
            Type::Tuple(parts) => Value::Tuple(parts.iter().map(next).collect::<Result<_, _>>()?),
            Type::Struct(parts) => {
                let fields = parts.iter().map(|(name, of)| Ok((*name, next(of)?)));
                Value::Struct(fields.collect::<Result<_, A::Error>>()?)
            }
            _ => unreachable!(),
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        let Type::Map(inner) = self else {
            unreachable!()
        };
        let mut map = BTreeMap::new();
        while let Some(key) = from.next_key()? {
            map.insert(key, from.next_value_seed(&**inner)?);
        }
        Ok(Value::Map(map))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, from: A) -> Result<Value, A::Error> {
        let Type::Enum(parts) = self else {
            unreachable!()
        };
        let (index, variant) = from.variant::<u32>()?;
        let part = parts.get(index as usize);
        let (name, inner) = part.ok_or_else(|| serde::de::Error::custom("no variant"))?;
        let inner = variant.newtype_variant_seed(inner)?;
        Ok(Value::Variant(index, name, inner.into()))
    }
}

thread_local! {
    /// The type that the running program gives to a `Value`.
    static PROGRAM: RefCell<Type> = const { RefCell::new(Type::Leaf(Leaf::Unit)) };
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Value, D::Error> {
        PROGRAM.with_borrow(|program| program.deserialize(from))
    }
}

impl Command for Value {
    type Reply = Value;
}

/// Replies with the command, and answers with the query.
impl State for Value {
    type Command = Value;

    fn apply(&mut self, _: Applied, command: Value) -> Value {
        command
    }
}

impl Queryable for Value {
    type Query = Value;
    type Answer = Value;

    fn query(&self, query: Value) -> Value {
        query
    }
}

/// What a program with the type `edited` reads as a command, reply, query, answer and state.
fn read_on_every_route(value: &Value, written: &Type, edited: &Type) -> [Option<Value>; 5] {
    PROGRAM.set(written.clone());
    let mut state = Typed::new(value.clone());
    let command = typed::encode(value).unwrap();
    let reply = StateMachine::apply(&mut state, Applied::at(1, Time::ZERO), &command);
    let query = typed::encode_query::<Value>(value).unwrap();
    let (answer, snapshot) = (state.answer(&query), state.snapshot());

    PROGRAM.set(edited.clone());
    [
        typed::decode_command(&command).ok(),
        typed::decode_reply::<Value>(&reply).ok(),
        typed::decode_answer::<Value>(&state.answer(&query)).ok(),
        typed::decode_answer::<Value>(&answer).ok(),
        (state.restore(&snapshot).ok()).map(|()| state.read(Value::clone)),
    ]
}

#[test]
fn no_edit_of_a_type_gives_another_value() {
    let (mut harmless, mut misread_without_seal) = (0, 0);
    let seeds = if sweep::is_full() { 20_000 } else { 2_000 };
    for seed in 0..seeds {
        let random = &mut Rng::with_seed(seed);
        let written = Type::random(random, 3);
        let (value, mut edited) = (written.value(random), written.clone());
        (0..random.u8(1..3)).for_each(|_| edited.edit(random));
        let meaning = value.meaning();

        let unedited = read_on_every_route(&value, &written, &written);
        assert!(
            unedited.iter().all(Option::is_some),
            "seed {seed}: {value:?}"
        );
        let read = read_on_every_route(&value, &written, &edited);
        for other in unedited.iter().chain(&read).flatten() {
            assert_eq!(
                other.meaning(),
                meaning,
                "seed {seed}: {written:?} became {edited:?}"
            );
        }
        harmless += u64::from(read[0].is_some());
        let plain = codec::decode_within::<Value, 4096>(&codec::encode(&value));
        misread_without_seal += u64::from(plain.is_ok_and(|plain| plain.meaning() != meaning));
    }
    assert!(
        harmless.min(misread_without_seal) > seeds / 20,
        "{harmless} edits are harmless, and {misread_without_seal} need the seal"
    );
}
