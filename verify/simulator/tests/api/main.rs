//! Tests the parts of the simulator that users call. The lab tests in `verify/tests/lab` exercise
//! the simulated cluster itself.

mod linearizable;
mod service;
