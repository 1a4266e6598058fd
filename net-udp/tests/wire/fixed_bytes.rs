//! The bytes and the JSON that each release wrote, for every public type that can be serialised.

use biglock_doubles::fixed_bytes::{Checks, samples};
use biglock_udp::codec::{
    AnswerDigest, AnyAsk, CallOutcome, ClientReply, ClientRequest, Counters, Details, LookupStatus,
    MemberInfo, Notice, NumberedCommand, Outcome, QueryId, Refused, Report, RequestBody, WatchPoll,
};
use biglock_udp::internals::Fingerprint;

const SAMPLES: &str = include_str!("fixed_bytes/samples.txt");

#[test]
fn every_public_type_keeps_its_bytes() {
    let mut checks = Checks::of(samples(SAMPLES));
    checks.check::<AnswerDigest>();
    checks.check::<AnyAsk>();
    checks.check::<CallOutcome>();
    checks.check::<ClientReply>();
    checks.check::<ClientRequest>();
    checks.check::<Counters>();
    checks.check::<Details>();
    checks.check::<Fingerprint>();
    checks.check::<LookupStatus>();
    checks.check::<MemberInfo>();
    checks.check::<Notice>();
    checks.check::<NumberedCommand>();
    checks.check::<Outcome>();
    checks.check::<QueryId>();
    checks.check::<Refused>();
    checks.check::<Report>();
    checks.check::<RequestBody>();
    checks.check::<WatchPoll>();
    checks.assert_complete(env!("CARGO_MANIFEST_DIR"));
}
