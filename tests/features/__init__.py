"""Warren's features, through its protocols, its HTTP API, its commands and its pages."""
