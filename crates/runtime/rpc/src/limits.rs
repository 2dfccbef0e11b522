//! What one member may have in flight to another.

/// The longest request or response. It is the peer protocol's limit on a frame, so that both transports carry the same messages.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// The requests of all unanswered calls. The longest one leaves room for others.
pub(crate) const REQUEST_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;

/// Unanswered calls.
pub(crate) const CALLS_MAX: usize = 4096;

/// Open streams. Each forwarded client connection is one.
pub(crate) const STREAMS_MAX: usize = 32_768;

/// How far the sender of one call or stream may be ahead of its reader.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// The same for a whole connection. It is large so that stalled streams do not stop the others.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// What one stream may queue for the socket.
pub(crate) const SEND_BUFFER_BYTES: usize = 128 << 10;

/// Streams take turns in frames of at most this size.
pub(crate) const FRAME_BYTES_MAX: u32 = 64 << 10;

/// The headers hold only a method's name, or the reason of a refusal.
pub(crate) const HEADER_BYTES_MAX: u32 = 1 << 10;

/// A longer reason is cut.
pub(crate) const REASON_BYTES_MAX: usize = 768;

/// Applies these limits to `h2`'s client or server builder, which share no trait.
macro_rules! limited {
    ($builder:expr) => {
        $builder
            .initial_window_size($crate::limits::STREAM_WINDOW_BYTES)
            .initial_connection_window_size($crate::limits::CONNECTION_WINDOW_BYTES)
            .max_send_buffer_size($crate::limits::SEND_BUFFER_BYTES)
            .max_frame_size($crate::limits::FRAME_BYTES_MAX)
            .max_header_list_size($crate::limits::HEADER_BYTES_MAX)
            // By default a burst of cancellations counts as an attack, and ends the connection.
            .max_concurrent_reset_streams($crate::limits::CALLS_MAX)
            .max_pending_accept_reset_streams($crate::limits::STREAMS_MAX)
            .max_local_error_reset_streams(None)
    };
}

pub(crate) use limited;
