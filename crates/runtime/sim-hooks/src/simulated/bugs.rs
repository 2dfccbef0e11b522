//! Bugs that are planted in a whole process.

use std::sync::OnceLock;

/// The planted bug's name in the code.
static PLANTED: OnceLock<&str> = OnceLock::new();

/// Declares a crate's bugs for [`planted!`](crate::planted), in its module `planted`. A bug's comment says what it does to users.
///
/// Two crates that share a bug both declare it.
#[macro_export]
macro_rules! bugs {
    ($($(#[doc = $effect:literal])+ $bug:ident,)+) => {
        /// The bugs that the simulator can plant in this crate.
        #[derive(Clone, Copy)]
        pub(crate) enum Planted {
            $($(#[doc = $effect])+ $bug,)+
        }

        pub(crate) fn is_planted(bug: Planted) -> bool {
            $crate::simulated::Bug::is_planted(match bug {
                $(Planted::$bug => stringify!($bug),)+
            })
        }

        $($crate::simulated::submit! {
            $crate::simulated::Bug { variant: stringify!($bug), module: module_path!(), effect: concat!($($effect),+) }
        })+
    };
}

/// A bug of [`bugs!`](crate::bugs).
pub struct Bug {
    /// Its name in the code.
    pub variant: &'static str,
    /// Where it is declared.
    pub module: &'static str,
    /// What it does.
    pub effect: &'static str,
}

inventory::collect!(Bug);

impl Bug {
    /// Its name on the command line: `SkipsSync` is `skips-sync`.
    pub fn name(&self) -> String {
        let mut name = String::new();
        for letter in self.variant.chars() {
            if letter.is_ascii_uppercase() && !name.is_empty() {
                name.push('-');
            }
            name.push(letter.to_ascii_lowercase());
        }
        name
    }

    /// The crate in which it is planted.
    pub fn crate_name(&self) -> String {
        super::crate_of(self.module)
    }

    /// Whether the planted bug has this name in the code.
    #[inline]
    pub fn is_planted(variant: &str) -> bool {
        PLANTED.get() == Some(&variant)
    }
}

/// The bugs of all crates in this program, in no order.
pub fn bugs() -> impl Iterator<Item = &'static Bug> {
    inventory::iter::<Bug>.into_iter()
}

/// Plants a bug in all simulated processes, by its name on the command line.
///
/// # Panics
/// No crate declares it, or one is planted already.
pub fn plant(name: &str) {
    let bug = bugs().find(|bug| bug.name() == name).unwrap_or_else(|| panic!("no bug is called {name}"));
    PLANTED.set(bug.variant).expect("only one bug is planted");
}
