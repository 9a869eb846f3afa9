//! Delivers to the receiver of a channel. Alerts and `message` steps share this.

pub(crate) mod markup;
pub(crate) mod post;
pub(crate) mod smtp;
pub(crate) mod undelivered;
