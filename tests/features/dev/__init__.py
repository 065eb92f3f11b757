"""`warren dev`, and the packages that bring it to Python and Node.js projects."""
