"""Memory bounds and fairness under overload; see README.md."""
