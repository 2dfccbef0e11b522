//! The replicated state, and what reads and writes do to it.

mod acl;
mod credentials;
mod image;
mod image_file;
mod import;
mod node;
mod path;
mod quota;
mod state;
mod transaction;
mod tree;
mod trial;
mod view;
mod write;

pub(crate) use acl::visible_acl;
pub use credentials::{Credentials, Grant, Identity, Rights};
pub use image::{Image, ImageError, ImageNode, ImageSession};
pub use image_file::{ImageReader, image_chunks};
pub use import::{Import, ImportError};
pub use node::{Lifetime, node_bytes};
pub use path::is_valid_path;
pub(crate) use path::{CONFIG, ancestors};
pub(crate) use state::{Session, Sessions, State, Upload};
pub(crate) use transaction::Change;
pub(crate) use tree::{Nodes, Tree};
pub(crate) use trial::certain_failure;
pub use view::{Child, Ephemeral, NodeView};
pub(crate) use write::Writer;
