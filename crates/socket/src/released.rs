//! Signatures from earlier releases, which take the released types of the configuration.

#[doc(hidden)]
impl crate::HttpSettings {
    pub fn new(server: &drover_config::Server, stream_window: u32) -> Self {
        Self::of(&server.into(), stream_window)
    }
}
