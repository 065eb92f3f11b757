"""What installs the tools, runs the tests and checks the repository itself."""
