//! The events that give a client an id while no operation does.

/// The form of the server-sent events of the type `position`. No single form suits each consumer
/// that ignores the types of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PositionEvents {
    /// Their data is `{"cursor":…}`.
    #[default]
    Json,
    /// Their data is empty, as in release 0.3.0.
    Empty,
    /// Only a stream with `until` has them, because its client would never stop otherwise. Release
    /// 0.2.0 has neither.
    Off,
}
