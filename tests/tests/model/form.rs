//! The two sizes of a search. The full one takes too long for each change.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Small,
    Full,
}

impl Form {
    pub fn pick<T>(self, small: T, full: T) -> T {
        match self {
            Form::Small => small,
            Form::Full => full,
        }
    }
}

/// Makes the tests `small::NAME` and `full::NAME` of each function that takes a [`Form`].
/// Attributes go to the small one. The compiler reports a function that the list lacks as unused.
macro_rules! test_both_forms {
    ($($(#[$attribute:meta])* $search:ident),+ $(,)?) => {
        mod small {
            $(
                #[test]
                $(#[$attribute])*
                fn $search() {
                    super::$search($crate::form::Form::Small);
                }
            )+
        }

        mod full {
            $(
                #[test]
                #[ignore = "full model"]
                fn $search() {
                    super::$search($crate::form::Form::Full);
                }
            )+
        }
    };
}

pub(crate) use test_both_forms;
