//! Macros that state a released item, so that the test program stops compiling if the item changes.
//!
//! Generic parameters stand in square brackets. `..` after a list means that the release allowed it to grow.
#![allow(unused_macros, reason = "each test program uses only some of them")]

/// A function can be called with these arguments, and returns this type.
macro_rules! function {
    (const fn $($rest:tt)*) => { function!(@ [const] [] $($rest)*); };
    (async fn $($rest:tt)*) => { function!(@ [async] [.await] $($rest)*); };
    (fn $($rest:tt)*) => { function!(@ [] [] $($rest)*); };
    (
        @ [$($qualifier:tt)?] [$($suffix:tt)*] $($path:ident)::+ $([$($generics:tt)*])?
        ($($argument:ident: $type:ty),*) $(-> $output:ty)? $(where [$($bounds:tt)*])?
    ) => {
        const _: () = {
            $($qualifier)? fn call<$($($generics)*)?>($($argument: $type),*) $(-> $output)? $(where $($bounds)*)? {
                $($path)::+($($argument),*) $($suffix)*
            }
        };
    };
}

/// A type implements these traits.
macro_rules! implements {
    (impl $([$($generics:tt)*])? for $type:ty: $($traits:tt)*) => {
        const _: () = {
            trait Released: $($traits)* {}
            impl<$($($generics)*)?> Released for $type {}
        };
    };
}

/// A struct has these public fields.
macro_rules! fields {
    (
        $($path:ident)::+ $(<$($argument:tt),*>)? $([$($generics:tt)*])?
        { $($field:tt: $type:ty),* } $(.. $($open:lifetime)?)?
    ) => {
        const _: () = {
            use $($path)::+ as This;
            fn read<$($($generics)*)?>(value: &This<$($($argument),*)?>) {
                let This { $($field: _,)* $(.. $($open)?)? } = value;
                $(let _: &$type = &value.$field;)*
            }
        };
    };
}

/// An enum has these variants, with these fields.
macro_rules! variants {
    (
        $($path:ident)::+ $(<$($argument:tt),*>)? $([$($generics:tt)*])?
        { $($variant:ident $({ $($field:tt: $type:ty),* } $(.. $($more:lifetime)?)?)?),* } $(.. $($open:lifetime)?)?
    ) => {
        const _: () = {
            use $($path)::+ as This;
            #[allow(irrefutable_let_patterns, reason = "an enum may have one variant")]
            fn read<$($($generics)*)?>(value: &This<$($($argument),*)?>) {
                match value {
                    $(This::$variant { $($($field: _,)* $(.. $($more)?)?)? } => {})*
                    $(_ $($open)? => {})?
                }
                $($($(if let This::$variant { $field: field, .. } = value {
                    let _: &$type = field;
                })*)?)*
            }
        };
    };
}
