//! Authentication and quotas, without clock, socket or file.
