"""A definition that the replicas could not apply is refused, instead of stopping every node."""

import json


def test_a_pattern_that_would_overflow_the_stack_is_refused(single, tmp_path):
    (node,) = single.nodes

    def set_policy(pattern):
        policy = {"vhost": "/", "name": "p", "pattern": pattern, "definition": {"max-length": 1}}
        path = tmp_path / "definitions.json"
        path.write_text(json.dumps({"policies": [policy]}))
        return node.ask("definitions", "import", str(path))

    def cycle(groups):
        return "".join(rf"(a\g<{group % groups + 1}>?)" for group in range(1, groups + 1))

    status, output = set_policy(cycle(300))
    assert status != 0 and "invalid regexp" in output
    # This is the longest cycle that is accepted.
    assert set_policy(cycle(3))[0] == 0
