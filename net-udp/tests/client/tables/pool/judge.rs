//! What a user must see in each cell of the table.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use biglock::Time;
use biglock_udp::{ClientError, LastResponse};

use super::run::{CLIENTS, Caller, Ended, Planned, TIMEOUT};
use super::{Cell, Load, ms};

/// After an outage, a client repeats its request within this time.
const RECONNECTION: Duration = ms(1500);

/// A client notices its deadline within this time.
const PRECISION: Duration = ms(1);

/// An overloaded pool spends at least this part of its time on calls that succeed, in percent.
const RATE: u32 = 90;

/// An overload makes at most this number of calls time out after they were sent.
const MAX_IN_DOUBT: usize = 4 * CLIENTS;

type Verdict = Result<(), String>;

macro_rules! require {
    ($condition:expr, $($why:tt)+) => {
        let holds = $condition;
        if !holds {
            return Err(format!($($why)+));
        }
    };
}

pub(super) fn judge(
    cell: &Cell,
    plan: &[Planned],
    ended: &[Ended],
    ran: &BTreeSet<usize>,
) -> Verdict {
    let outage = cell.outage.time();
    let calm = if outage.is_empty() {
        Time::ZERO
    } else {
        outage.end + RECONNECTION
    };
    let overload = overload(cell.load);
    calls_begin_in_order(plan, ended)?;
    for call in ended {
        let planned = &plan[call.number];
        let verdict = result_is_true(planned, call, ran.contains(&call.number));
        verdict.map_err(|why| format!("call {}: {why}: {:?}", call.number, call.result))?;
    }
    calls_with_ample_time_succeed(cell, plan, ended, calm)?;
    if !overload.is_empty() {
        rate_is_kept(ended, calm, overload.end)?;
    }
    calls_end_in_time(plan, ended)
}

/// The time in which calls arrive faster than the pool can serve them, apart from batches.
fn overload(load: Load) -> Range<Time> {
    let (start, work, rate) = load.parts()[0];
    let rate = rate.filter(|percent| *percent > 100);
    Time::ZERO + start..Time::ZERO + rate.map_or(start, |percent| start + work * 100 / percent)
}

/// Also, exactly those calls are cancelled whose callers gave up while they waited.
fn calls_begin_in_order(plan: &[Planned], ended: &[Ended]) -> Verdict {
    let mut ended = ended.iter().peekable();
    for (number, planned) in plan.iter().enumerate() {
        let given_up = match planned.caller {
            Caller::GivesUp(after) => planned.queued + after,
            _ => Time::NEVER,
        };
        let is_right = match ended.next_if(|call| call.number == number) {
            Some(call) => call.time.start < given_up,
            None => {
                given_up != Time::NEVER
                    && ended.peek().is_none_or(|next| given_up <= next.time.start)
            }
        };
        require!(
            is_right,
            "order: call {number} is lost, out of order or not cancelled"
        );
    }
    Ok(())
}

/// When the time of a call is up.
fn deadline(planned: &Planned, call: &Ended) -> Time {
    match planned.caller {
        Caller::DropsUnpolled => call.time.start + TIMEOUT,
        _ => planned.queued + TIMEOUT,
    }
}

fn result_is_true(planned: &Planned, call: &Ended, has_run: bool) -> Verdict {
    if let Some((Err(error), took)) = &call.second {
        require!(
            *took >= TIMEOUT,
            "truth: a second request lacks time: {error}"
        );
    }
    let Err(error) = &call.result else {
        require!(has_run, "truth: it has not run");
        return Ok(());
    };
    require!(error.may_have_run() || !has_run, "truth: it has run");
    let is_time_up = call.decided >= deadline(planned, call);
    match error {
        ClientError::TooLarge { .. } if planned.closure.is_too_large() => {}
        ClientError::TimedOut {
            heard: LastResponse::NotSent,
            may_have_run,
            ..
        } => {
            require!(!may_have_run, "truth: it is in doubt without a reason");
            require!(
                planned.caller != Caller::DropsUnpolled,
                "truth: it is lost without a sign"
            );
            let claims_timeout = error.to_string().contains("no answer within");
            require!(
                is_time_up || !claims_timeout,
                "truth: the text is false: {error}"
            );
        }
        ClientError::TimedOut { .. } if is_time_up => {}
        _ => return Err("truth: the error has no reason".into()),
    }
    Ok(())
}

/// A call has ample time if it has a client and a cluster for four times as long as it needs.
fn calls_with_ample_time_succeed(
    cell: &Cell,
    plan: &[Planned],
    ended: &[Ended],
    calm: Time,
) -> Verdict {
    let (outage, overload) = (cell.outage.time(), overload(cell.load));
    let mut slowest_in_doubt = Duration::ZERO;
    for call in ended.iter().filter(|call| call.result.is_err()) {
        let planned = &plan[call.number];
        // An overloaded pool may choose the calls that fail.
        if overload.contains(&planned.queued) || planned.closure.is_too_large() {
            continue;
        }
        let (usual, mut start) = (planned.closure.usual_time(), call.time.start);
        let needed = usual.max(slowest_in_doubt) * 4;
        if start + needed > outage.start {
            start = start.max(calm);
        }
        let left = deadline(planned, call).since(start);
        require!(
            left < needed,
            "ample: call {} fails at {start:?} with {left:?} left",
            call.number
        );
        // The limit that the manual states: while newer calls wait, the pool cannot tell a quick
        // call from a slow one that has timed out.
        if matches!(cell.load, Load::Steady(_)) && call.time.end > outage.end && is_in_doubt(call) {
            let took = call.time.end.since(call.time.start.max(outage.end));
            slowest_in_doubt = slowest_in_doubt.max(usual).max(took);
        }
    }
    Ok(())
}

fn is_in_doubt(call: &Ended) -> bool {
    call.result.as_ref().is_err_and(ClientError::may_have_run)
}

/// The pool must have work until half a timeout after the last call of the overload has arrived. It
/// may do that work until the deadline of this call.
fn rate_is_kept(ended: &[Ended], calm: Time, last_arrival: Time) -> Verdict {
    let end = last_arrival + TIMEOUT;
    let within = |call: &Ended| call.time.end.min(end).since(call.time.start.max(calm));
    let used: Duration = ended
        .iter()
        .filter(|call| call.result.is_ok())
        .map(within)
        .sum();
    let all = (last_arrival + TIMEOUT / 2).since(calm) * CLIENTS as u32;
    require!(
        used >= all * RATE / 100,
        "rate: calls that succeed use {used:?} of {all:?}"
    );
    let in_doubt = ended
        .iter()
        .filter(|call| call.time.start >= calm && is_in_doubt(call))
        .count();
    require!(
        in_doubt <= MAX_IN_DOUBT,
        "doubt: {in_doubt} calls are in doubt"
    );
    Ok(())
}

/// A call outlasts its timeout only in the queue, and only behind the closures that the manual
/// names.
fn calls_end_in_time(plan: &[Planned], ended: &[Ended]) -> Verdict {
    let mut may_be_delayed = false;
    for call in ended {
        let planned @ Planned {
            closure, caller, ..
        } = &plan[call.number];
        let mut limit = deadline(planned, call);
        if may_be_delayed {
            limit = limit.max(call.time.start);
        }
        require!(
            call.decided <= limit + PRECISION,
            "late: call {} ends late",
            call.number
        );
        may_be_delayed |=
            *caller == Caller::DropsUnpolled || closure.repeats || !closure.own_work.is_zero();
    }
    Ok(())
}
