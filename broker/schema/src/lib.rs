//! Decodes records with the schemas of a schema registry.
