//! Offline recovery after quorum loss.
