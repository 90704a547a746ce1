//! Part of the AWS port.
