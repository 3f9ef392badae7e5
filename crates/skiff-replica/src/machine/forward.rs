//! Lets a type that wraps an engine keep all of the engine's behaviour.

/// Implements [`StateMachine`](crate::StateMachine) or [`Snapshots`](crate::Snapshots) for a type
/// that wraps an engine, by forwarding the trait's items to a field.
///
/// Most items have defaults, so a wrapper that forwards them by hand compiles although it omits one.
/// For example, without `check_files`, the node would not notice that the engine's file was replaced.
/// This macro also forwards the items of later releases.
///
/// List the items that the wrapper implements itself after `except`. They can be `VERSION`,
/// `required_version`, `timer`, `apply_batch`, `restore` and `checkpoint`.
///
/// [`commit_reader`](crate::Snapshots::commit_reader) is not forwarded, because its values have the
/// wrapper's type. Unless the wrapper implements it, reads wait for each batch.
///
/// # Example
///
/// ```
/// # use skiff_replica as skiff;
/// use skiff::{Batch, MachineError, Snapshots, StateMachine};
///
/// /// Counts the batches of an engine.
/// struct Counted<E> {
///     engine: E,
///     batches: u64,
/// }
///
/// impl<E: Snapshots> StateMachine for Counted<E> {
///     skiff::forward!(StateMachine to engine: E);
/// }
///
/// impl<E: Snapshots> Snapshots for Counted<E> {
///     skiff::forward!(Snapshots to engine: E, except apply_batch);
///
///     fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
///         self.batches += 1;
///         batch.allow_early_end();
///         self.engine.apply_batch(batch.lend())
///     }
/// }
/// ```
#[macro_export]
macro_rules! forward {
    (StateMachine to $field:tt: $engine:ty $(, except $($own:ident),+)?) => {
        type Command = <$engine as $crate::StateMachine>::Command;
        type Response = <$engine as $crate::StateMachine>::Response;
        const EMITS: bool = <$engine as $crate::StateMachine>::EMITS;
        const READS_ENVIRONMENT: bool = <$engine as $crate::StateMachine>::READS_ENVIRONMENT;
        const IS_REJECTION: Option<fn(&Self::Response) -> bool> = <$engine as $crate::StateMachine>::IS_REJECTION;
        $crate::forward! {
            @unless VERSION [$($($own)+)?]
            const VERSION: u32 = <$engine as $crate::StateMachine>::VERSION;
        }
        const VERIFY_RESPONSES: bool = <$engine as $crate::StateMachine>::VERIFY_RESPONSES;
        const CLIENT_COMMANDS: bool = <$engine as $crate::StateMachine>::CLIENT_COMMANDS;
        $crate::forward! {
            @unless required_version [$($($own)+)?]
            fn required_version(command: &Self::Command) -> u32 {
                <$engine as $crate::StateMachine>::required_version(command)
            }
        }
        fn frees_space(command: &Self::Command) -> bool {
            <$engine as $crate::StateMachine>::frees_space(command)
        }
        fn quota_usage(&self) -> u64 {
            $crate::StateMachine::quota_usage(&self.$field)
        }
        fn requires_login(&self) -> bool {
            $crate::StateMachine::requires_login(&self.$field)
        }
        fn digest(&self) -> Option<u64> {
            $crate::StateMachine::digest(&self.$field)
        }
        $crate::forward! {
            @unless timer [$($($own)+)?]
            fn timer(&self) -> Option<($crate::LogTime, Self::Command)> {
                $crate::StateMachine::timer(&self.$field)
            }
        }
    };

    (Snapshots to $field:tt: $engine:ty $(, except $($own:ident),+)?) => {
        const CODEC: &'static str = <$engine as $crate::Snapshots>::CODEC;
        const OWN_THREAD: bool = <$engine as $crate::Snapshots>::OWN_THREAD;
        const KEEPS_MARKS: bool = <$engine as $crate::Snapshots>::KEEPS_MARKS;
        $crate::forward! {
            @unless apply_batch [$($($own)+)?]
            fn apply_batch(
                &mut self,
                mut batch: $crate::Batch<'_, Self>,
            ) -> ::core::result::Result<(), $crate::MachineError> {
                batch.allow_early_end();
                $crate::Snapshots::apply_batch(&mut self.$field, batch.lend())
            }
        }
        fn snapshot(
            &self,
        ) -> ::core::result::Result<$crate::SnapshotWriter, $crate::MachineError> {
            $crate::Snapshots::snapshot(&self.$field)
        }
        fn snapshot_version(&self) -> u32 {
            $crate::Snapshots::snapshot_version(&self.$field)
        }
        $crate::forward! {
            @unless restore [$($($own)+)?]
            fn restore(
                &mut self,
                from: &mut dyn ::std::io::Read,
                version: u32,
                mark: $crate::Checkpoint,
            ) -> ::core::result::Result<(), $crate::MachineError> {
                $crate::Snapshots::restore(&mut self.$field, from, version, mark)
            }
        }
        fn opened_at(&self) -> $crate::Opened {
            $crate::Snapshots::opened_at(&self.$field)
        }
        $crate::forward! {
            @unless checkpoint [$($($own)+)?]
            fn checkpoint(
                &mut self,
                mark: $crate::Checkpoint,
            ) -> ::core::result::Result<(), $crate::MachineError> {
                $crate::Snapshots::checkpoint(&mut self.$field, mark)
            }
        }
        fn check_files(&self) -> ::core::result::Result<(), $crate::MachineError> {
            $crate::Snapshots::check_files(&self.$field)
        }
        fn last_migration(&self) -> Option<$crate::MigrationOutcome> {
            $crate::Snapshots::last_migration(&self.$field)
        }
        fn on_corruption(&mut self, report: Box<dyn FnOnce($crate::MachineError) + Send>) {
            $crate::Snapshots::on_corruption(&mut self.$field, report);
        }
        fn scrub(
            &self,
        ) -> Option<Box<dyn FnOnce() -> ::core::result::Result<(), $crate::MachineError> + Send>>
        {
            $crate::Snapshots::scrub(&self.$field)
        }
        fn defer_digest(&self) -> Option<$crate::DeferredDigest> {
            $crate::Snapshots::defer_digest(&self.$field)
        }
        fn digest_of_value(
            &self,
            max_pause: Option<::core::time::Duration>,
        ) -> ::core::result::Result<Option<$crate::DigestJob>, $crate::MachineError> {
            $crate::Snapshots::digest_of_value(&self.$field, max_pause)
        }
    };

    // Expands to the item unless the list has its name. A macro can compare a name only with a
    // literal, so each name needs a rule.
    (@unless VERSION [VERSION $($others:ident)*] $($item:tt)*) => {};
    (@unless required_version [required_version $($others:ident)*] $($item:tt)*) => {};
    (@unless timer [timer $($others:ident)*] $($item:tt)*) => {};
    (@unless apply_batch [apply_batch $($others:ident)*] $($item:tt)*) => {};
    (@unless restore [restore $($others:ident)*] $($item:tt)*) => {};
    (@unless checkpoint [checkpoint $($others:ident)*] $($item:tt)*) => {};
    (@unless $name:ident [$other:ident $($others:ident)*] $($item:tt)*) => {
        $crate::forward! { @unless $name [$($others)*] $($item)* }
    };
    (@unless $name:ident [] $($item:tt)*) => { $($item)* };
}

#[cfg(test)]
mod tests {
    /// The first five serve only the engine's own batches and snapshots. `commit_reader` cannot be
    /// forwarded, and only the Node.js addon implements `command_replayed`.
    const NOT_FORWARDED: [&str; 7] = [
        "apply",
        "apply_and_emit",
        "VERIFY_SNAPSHOTS",
        "upgrade",
        "keep_local",
        "commit_reader",
        "command_replayed",
    ];

    /// The names of the functions, constants and types in some source code.
    fn items(source: &str) -> Vec<&str> {
        let mut names = Vec::new();
        for line in source.lines().map(str::trim_start) {
            let name = ["fn ", "const ", "type "].iter().find_map(|word| line.strip_prefix(word));
            names.extend(name.and_then(|name| name.split(['(', ':', ' ']).next()));
        }
        names.retain(|name| *name != "{");
        names
    }

    fn trait_body<'a>(source: &'a str, name: &str) -> &'a str {
        let (_, body) = source.split_once(&format!("pub trait {name}:")).expect("it is declared");
        body.split_once("\n}\n").expect("it ends").0
    }

    #[test]
    fn every_item_of_the_traits_is_forwarded() {
        let forwarded = items(include_str!("forward.rs"));
        let mut declared = items(trait_body(include_str!("../machine.rs"), "StateMachine"));
        declared.extend(items(trait_body(include_str!("snapshots.rs"), "Snapshots")));
        assert!(declared.contains(&"check_files") && declared.contains(&"EMITS"));
        declared.retain(|name| !forwarded.contains(name) && !NOT_FORWARDED.contains(name));
        assert_eq!(declared, [""; 0]);
    }
}
