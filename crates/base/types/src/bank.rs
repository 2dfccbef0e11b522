//! The form of a list of historical bugs that a test can plant.

use std::fmt;

/// A planted bug, of whichever bank: its module and name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bug(pub &'static str);

impl fmt::Debug for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// Makes an enumeration `Planted` of bugs. Each has its description and origin as documentation, its family for the table in
/// `reliability/bug-bank.md`, and its name: `bank! { /// … "commit rule" CommitsOldTerms, }`.
#[macro_export]
macro_rules! bank {
    ($($(#[doc = $source:literal])+ $row:literal $bug:ident,)*) => {
        /// A bug of the bank in `docs/internals/bug-bank.md`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Planted {
            $($(#[doc = $source])+ $bug,)*
        }

        impl Planted {
            /// All of them.
            pub const ALL: &[Planted] = &[$(Planted::$bug,)*];

            /// What a configuration calls it.
            pub const fn id(self) -> $crate::Bug {
                match self {
                    $(Planted::$bug => $crate::Bug(concat!(module_path!(), "::", stringify!($bug))),)*
                }
            }

            /// Its family: the first column of its row in the bank.
            pub fn row(self) -> &'static str {
                match self {
                    $(Planted::$bug => $row,)*
                }
            }

            /// What it does, and who suffered from it.
            pub fn source(self) -> &'static str {
                match self {
                    $(Planted::$bug => concat!($($source),+).trim_ascii(),)*
                }
            }
        }
    };
}

/// Does something wrong while a bug is planted. It is a statement that can be deleted alone, and a release compiles it to nothing.
///
/// | statement | while the bug is planted |
/// |---|---|
/// | `planted!(SkipsSync => return Ok(()));` | evaluates the expression |
/// | `planted!(SmallQuorum => let quorum = quorum - 1);` | shadows a variable |
/// | `planted!(SkipsSync in self.config => return);` | the same, for a bug that is planted in one instance and not in the whole process |
///
/// The crate's module `planted` has the enum `Planted` and the function `is_planted`, which also takes a reference to the instance
/// if one is named. So a misspelt name does not compile. A wrong branch of more than a line or two belongs in that module too.
#[cfg(development)]
#[macro_export]
#[expect(clippy::crate_in_macro_def, reason = "each crate declares its own bugs")]
macro_rules! planted {
    ($bug:ident $(in $instance:expr)? => let $name:ident = $wrong:expr) => {
        let $name = match crate::planted::is_planted($(&$instance,)? crate::planted::Planted::$bug) {
            true => $wrong,
            false => $name,
        };
    };
    ($bug:ident $(in $instance:expr)? => $wrong:expr) => {
        if crate::planted::is_planted($(&$instance,)? crate::planted::Planted::$bug) {
            $wrong;
        }
    };
}

/// A release has no planted bugs. The instance is still named, so that a parameter which only carries bugs counts as used.
#[cfg(not(development))]
#[macro_export]
macro_rules! planted {
    ($bug:ident in $instance:expr => $($wrong:tt)+) => {
        let _ = &$instance;
    };
    ($($statement:tt)+) => {};
}
