//! The names by which `KUORUM_LOG` selects the controller's modules.
//!
//! Operators write `kuorum_controller::quorum` or `kuorum_controller::admin`, regardless of which
//! crate contains the module. `kuorum_controller` alone selects the controller's main, core and
//! admin crates, because filters match by prefix.

/// Translates the module names in a log `filter` to real module paths. For each directive that
/// names a controller module, adds a second directive with that module's real path. The original
/// directive is kept, because some modules do log under the original name.
pub fn expand(filter: &str) -> String {
    let with_path = |directive: &str| {
        let Some(module) = directive.trim().strip_prefix("kuorum_controller::") else {
            return directive.to_owned();
        };
        match module.strip_prefix("admin") {
            Some(rest) => format!("{directive},kuorum_controller_admin{rest}"),
            None => format!("{directive},kuorum_controller_core::{module}"),
        }
    };
    Vec::from_iter(filter.split(',').map(with_path)).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_is_selected_in_the_crate_that_holds_it() {
        for (filter, added) in [
            ("info,kuorum_controller=debug", ""),
            (
                "warn,kuorum_controller::quorum=debug",
                ",kuorum_controller_core::quorum=debug",
            ),
            (
                "kuorum_controller::admin=off",
                ",kuorum_controller_admin=off",
            ),
            (
                "kuorum_controller::admin::auth",
                ",kuorum_controller_admin::auth",
            ),
        ] {
            assert_eq!(expand(filter), format!("{filter}{added}"));
        }
    }
}
