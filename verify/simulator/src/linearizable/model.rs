//! Checks that a history is linearizable with respect to an arbitrary sequential model.

use std::collections::BTreeMap;

use super::diagram::draw_rows;
use super::search::{State, Verdict, depth_first};
use super::{HistoryOf, Outcome, Record};

/// The search visits at most one state per operation, plus this many for backtracking. The limit is
/// low because each state holds a clone of the model.
const DETOURS: u64 = 5_000;

/// Checks that `history` is linearizable for a model that starts as `initial`.
///
/// `step` applies a command to the model, and returns whether the observed reply is correct. The
/// search first tries the operations in ascending order of `rank`. `show` formats a command and its
/// reply for the diagram.
///
/// # Errors
/// An explanation, with a diagram around the first operation that fails in `rank` order.
///
/// # Panics
/// If an operation has no reply.
pub fn check<C, R, S: Clone + PartialEq>(
    history: &HistoryOf<C, R>,
    initial: &S,
    step: impl Fn(&mut S, &C, &R) -> bool,
    rank: impl Fn(&C) -> u64,
    show: impl Fn(&C, &R) -> String,
) -> Result<(), String> {
    let records: Vec<&Record<C, R>> = history.records.iter().collect();
    let step = |model: &mut S, record: &Record<C, R>| step(model, &record.command, reply(record));
    let period = |record: &&Record<C, R>| (record.invoked.order, record.returned());

    // The search needs state values that are `Ord`, but `S` is only `PartialEq`. So keep a list of
    // the distinct models for each set of linearized operations, and use a model's index in that
    // list as the state's value.
    let mut models = BTreeMap::from([((0, Vec::new()), vec![initial.clone()])]);
    let next = |state: &State<usize>, enabled: &[usize]| {
        let before = models[&(state.first, state.ahead.clone())][state.value].clone();
        let successor = |&at: &usize| {
            let (mut model, mut state) = (before.clone(), state.clone());
            step(&mut model, records[at]).then_some(())?;
            state.order(at);
            let known: &mut Vec<S> = models
                .entry((state.first, state.ahead.clone()))
                .or_default();
            let found = known.iter().position(|other| *other == model);
            state.value = found.unwrap_or(known.len());
            known.extend(found.is_none().then_some(model));
            Some((rank(&records[at].command), state))
        };
        enabled.iter().filter_map(successor).collect()
    };

    let mut ranked = records.clone();
    ranked.sort_by_key(|record| rank(&record.command));
    let (mut model, mut latest) = (initial.clone(), 0);
    let misfit = ranked.into_iter().find(|record| {
        latest = latest.max(record.invoked.order);
        record.returned() < latest || !step(&mut model, record)
    });
    let Some(culprit) = misfit else {
        return Ok(());
    };

    let invoked: Vec<usize> = records.iter().map(|record| record.invoked.order).collect();
    let bound = records.len() as u64 + DETOURS;
    let enabled = |state: &mut State<usize>| state.enabled(&records, period);
    let why = match depth_first(&invoked, 0, bound, enabled, next) {
        Verdict::Linearizable => return Ok(()),
        Verdict::NoOrder => "no other order of the operations fits".into(),
        Verdict::Exhausted { .. } => format!("a search of {bound} states found no other order"),
    };
    let diagram = draw_rows(&records, culprit, None, |record| {
        show(&record.command, reply(record))
    });
    Err(format!(
        "the history is not linearizable: in the order of the log, the model rejects the reply \
         marked with <-, and {why}\n{diagram}"
    ))
}

fn reply<C, R>(record: &Record<C, R>) -> &R {
    match &record.outcome {
        Outcome::Completed(_, reply) => reply,
        _ => panic!("an operation of client {} has no reply", record.client),
    }
}
