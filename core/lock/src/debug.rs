//! A `Debug` implementation for types that cannot print their contents, because these are behind a
//! lock or have a user-supplied type.

/// Implements `Debug` for a type. The output is `Name { .. }`.
#[doc(hidden)]
#[macro_export]
macro_rules! opaque_debug {
    ($name:ident $(<$($argument:tt),+> where $($parameter:ident $(: $bound:path)?),+)?) => {
        impl$(<$($parameter $(: $bound)?),+>)? std::fmt::Debug for $name$(<$($argument),+>)? {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    };
}
