// Included by the `planted` module of each crate in this folder. They may import only `base`, and not each other.

/// Whether a core has this bug: the constant `false` in a release build.
macro_rules! planted {
    ($core:expr, $bug:ident) => {{
        #[cfg(development)]
        let planted = $core.planted == Some(crate::planted::Planted::$bug);
        #[cfg(not(development))]
        let planted = false;
        planted
    }};
}
pub(crate) use planted;
