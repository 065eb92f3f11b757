"""The tests on a real Kubernetes run only when their file is named, as `./warren.sh kubernetes` does."""

collect_ignore = ["test_on_kubernetes.py"]
