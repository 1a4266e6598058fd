#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod buffer;
pub mod codec;
#[doc(hidden)]
pub mod cow_map;
#[doc(hidden)]
pub mod time;

#[doc(inline)]
pub use time::Time;
