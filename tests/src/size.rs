//! Sizes of the tests that repeat much work: small by default, and large in `.ci/run full`.

/// Returns `full` if the variable `USHER_TEST_FULL` is set, and otherwise `small`.
pub fn small_or_full<T>(small: T, full: T) -> T {
    if std::env::var_os("USHER_TEST_FULL").is_some() { full } else { small }
}
