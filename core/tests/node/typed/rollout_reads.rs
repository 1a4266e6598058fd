//! Who answers a query before an upgrade, and how often the state is converted for it.

use std::cell::Cell;

use biglock::typed::{self, Command, Queryable, State, Typed, TypedNode};
use biglock::{Applied, Bytes};
use biglock_doubles::SharedStorage;
use serde::{Deserialize, Serialize};

use super::programs::alone;

thread_local! {
    /// The conversions for the reads of this test. An upgrade converts on the apply thread.
    static CONVERSIONS: Cell<u32> = const { Cell::new(0) };
}

#[derive(Serialize, Deserialize)]
struct Add(u8);

impl Command for Add {
    type Reply = ();
}

/// Declares a version of a sum, and its conversion from each of the given types.
macro_rules! version {
    ($name:ident, $version:literal $(, $from:ident)*) => {
        #[derive(Serialize, Deserialize)]
        struct $name(u8);

        impl State for $name {
            const VERSION: u16 = $version;
            type Command = Add;

            fn apply(&mut self, _: Applied, Add(number): Add) {
                self.0 = self.0.checked_add(number).expect("the sum fits");
            }
        }

        $(impl From<$from> for $name {
            fn from($from(sum): $from) -> $name {
                CONVERSIONS.set(CONVERSIONS.get() + 1);
                $name(sum)
            }
        })*
    };
}

version!(One, 1);
version!(SilentOne, 1);
version!(Two, 2, One, SilentOne);
version!(SilentTwo, 2, One);
version!(Three, 3, Two, SilentTwo);

mod old {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub enum Query {
        Sum,
        Retyped,
        Broken,
        Removed,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    pub enum Answer {
        Number(u8),
        Retyped(u8),
    }

    impl Queryable for One {
        type Query = Query;
        type Answer = Answer;

        fn query(&self, query: Query) -> Answer {
            match query {
                Query::Sum | Query::Removed => Answer::Number(self.0),
                Query::Retyped => Answer::Retyped(self.0),
                Query::Broken => panic!("version 1 is broken"),
            }
        }
    }
}

/// `Double` has the bytes of the old `Removed`.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Query {
    Sum,
    Retyped,
    Broken,
    Double,
}

/// The bytes of the old `Retyped` would decode as the negative of the right answer.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Answer {
    Number(u8),
    Retyped(i8),
}

impl Queryable for Two {
    type Query = Query;
    type Answer = Answer;

    fn query(&self, query: Query) -> Answer {
        match query {
            Query::Sum | Query::Broken => Answer::Number(self.0),
            Query::Retyped => Answer::Retyped(-self.0.cast_signed()),
            Query::Double => Answer::Number(2 * self.0),
        }
    }
}

impl Queryable for Three {
    type Query = Query;
    type Answer = Answer;

    fn query(&self, query: Query) -> Answer {
        Two(self.0).query(query)
    }
}

/// A node with the new program `state`, in a cluster that has version 1 and the sum 1.
fn rolled_out<S: State + 'static>(state: Typed<S>) -> TypedNode<S> {
    let storage = SharedStorage::default();
    add(&alone(storage.clone(), Typed::new(One(0))).unwrap());
    alone(storage, state).unwrap()
}

fn one_and_two() -> Typed<Two> {
    Typed::new(One(0)).followed_by()
}

fn add<S: State<Command = Add>>(node: &TypedNode<S>) {
    node.propose(&Add(1)).unwrap().wait().unwrap();
}

/// The bytes that a client with the state type `C` receives.
fn bytes<C: Queryable>(node: &TypedNode<impl Queryable>, query: C::Query) -> Bytes {
    let query = typed::encode_query::<C>(&query).unwrap();
    node.state().answer(&query)
}

fn ask<C: Queryable>(node: &TypedNode<impl Queryable>, query: C::Query) -> Option<C::Answer> {
    typed::decode_answer::<C>(&bytes::<C>(node, query)).ok()
}

/// Checks the answer of a new client, a blocking query and an async query, each after a command
/// that changes nothing. Returns the number of conversions.
#[track_caller]
fn conversions<S>(node: &TypedNode<S>, query: Query, right: Answer) -> u32
where
    S: Queryable<Command = Add, Query = Query, Answer = Answer>,
{
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.unwrap();
    let reads: [&dyn Fn() -> Option<Answer>; 3] = [
        &|| ask::<S>(node, query),
        &|| node.query(query).ok(),
        &|| runtime.block_on(node.query_async(query)).ok(),
    ];
    for read in reads {
        node.propose(&Add(0)).unwrap().wait().unwrap();
        assert_eq!(read().as_ref(), Some(&right));
    }
    CONVERSIONS.take()
}

#[test]
fn the_version_in_force_answers_old_and_new_clients_without_a_conversion() {
    let node = rolled_out(one_and_two());
    for sum in 2..20 {
        add(&node);
        let answer = ask::<One>(&node, old::Query::Sum);
        assert_eq!(answer, Some(old::Answer::Number(sum)));
        assert_eq!(conversions(&node, Query::Sum, Answer::Number(sum)), 0);
    }
}

#[test]
fn an_old_client_gets_the_answers_of_the_old_program_until_the_upgrade() {
    let node = rolled_out(one_and_two());
    let answers = || [old::Query::Retyped, old::Query::Removed].map(|it| ask::<One>(&node, it));
    let right = [old::Answer::Retyped(1), old::Answer::Number(1)];
    assert_eq!((answers(), CONVERSIONS.take()), (right.map(Some), 0));
    node.upgrade().unwrap();
    assert_eq!(answers(), [None, None]);
}

#[test]
fn a_new_query_or_a_new_type_of_answer_needs_a_conversion_until_the_upgrade() {
    let node = rolled_out(one_and_two());
    for count in [3, 0] {
        assert_eq!(conversions(&node, Query::Double, Answer::Number(2)), count);
        assert_eq!(
            conversions(&node, Query::Retyped, Answer::Retyped(-1)),
            count
        );
        node.upgrade().unwrap();
    }
}

#[test]
fn an_old_version_without_queries_is_converted() {
    let node = rolled_out(Typed::new(SilentOne(0)).followed_by::<Two>());
    assert_eq!(conversions(&node, Query::Sum, Answer::Number(1)), 3);
    let answer = ask::<One>(&node, old::Query::Sum);
    assert_eq!(answer, Some(old::Answer::Number(1)));
}

#[test]
fn each_of_three_versions_answers_while_it_is_in_force() {
    let silent = Typed::new(One(0)).followed_by::<SilentTwo>();
    for (state, count) in [
        (one_and_two().followed_by::<Three>(), 0),
        (silent.followed_by(), 3),
    ] {
        let node = rolled_out(state);
        assert_eq!(conversions(&node, Query::Sum, Answer::Number(1)), 0);
        let upgrade = node.node().propose(typed::encode_upgrade(2)).unwrap();
        typed::decode_upgrade(&upgrade.wait().unwrap()).unwrap();
        add(&node);
        assert_eq!(conversions(&node, Query::Double, Answer::Number(4)), count);
        node.upgrade().unwrap();
        add(&node);
        assert_eq!(conversions(&node, Query::Double, Answer::Number(6)), 0);
    }
}

#[test]
fn equal_answers_have_equal_bytes_whichever_version_gives_them() {
    let node = rolled_out(one_and_two());
    let converted = rolled_out(Typed::new(SilentOne(0)).followed_by::<Two>());
    let first = bytes::<One>(&node, old::Query::Sum);
    assert_eq!(bytes::<Two>(&node, Query::Sum), first);
    assert_eq!(bytes::<Two>(&converted, Query::Sum), first);
    node.upgrade().unwrap();
    assert_eq!(bytes::<One>(&node, old::Query::Sum), first);
    assert_eq!(bytes::<Two>(&node, Query::Sum), first);
}

#[test]
fn a_panic_of_the_old_version_fails_its_query_or_all_queries_after_its_command() {
    let node = rolled_out(one_and_two());
    let error = typed::decode_answer::<Two>(&bytes::<Two>(&node, Query::Broken)).unwrap_err();
    assert!(error.to_string().contains("version 1 is broken"), "{error}");
    assert_eq!(ask::<Two>(&node, Query::Sum), Some(Answer::Number(1)));

    node.propose(&Add(u8::MAX)).unwrap().wait().unwrap_err();
    assert_eq!(ask::<One>(&node, old::Query::Sum), None);
    assert_eq!(ask::<Two>(&node, Query::Sum), None);
}
