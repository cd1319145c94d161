"""The suite that compares which certificates, stores and tokens are accepted."""
