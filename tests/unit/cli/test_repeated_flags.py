"""No command drops a flag or a key that is given twice."""

import argparse

import pytest

from cli.main import all_parsers, main, parser_of
from cli.parsing import verbs_of
from mesh.errors import UsageError


def two_values(action):
    return [str(each) for each in (*action.choices, *action.choices)][:2] if action.choices else ["1", "2"]


def required_words(parser, besides):
    """Return the positional arguments and the other flags that a command needs."""
    groups = [each._group_actions for each in parser._mutually_exclusive_groups if each.required]
    needed = [each for each in parser._actions if each.required and each is not besides]
    needed += [group[0] for group in groups if besides not in group]
    return [word for each in needed for word in (*each.option_strings[:1], *two_values(each)[: each.nargs != 0])]


def test_every_flag_of_every_command_adds_up_or_is_refused():
    roots, outcomes = {}, set()
    for (name, *verbs), parser in all_parsers():
        root = roots.setdefault(name, parser)
        for action in parser._actions:
            if not action.option_strings or action.nargs == argparse.REMAINDER or action.dest == "help":
                continue
            if action.nargs == 0:
                assert isinstance(action, argparse._StoreConstAction), "the parser must know the flag's value"
                continue
            flag, (one, other) = action.option_strings[-1], two_values(action)
            if one == other:
                continue  # it has only one choice
            words = [*verbs, *required_words(parser, action), f"{flag}={one}"]
            try:
                value = getattr(root.parse([*words, f"{flag}={other}"]), action.dest)
            except UsageError as error:
                assert "is given more than once" in error.what, (name, words)
                assert getattr(root.parse([*words, words[-1]]), action.dest) == getattr(root.parse(words), action.dest)
                outcomes.add("refused")
            else:
                assert value in (f"{one},{other}", [one, other]), (name, words)
                outcomes.add(type(value))
    assert outcomes == {"refused", str, list}


def test_a_flag_before_the_verb_counts():
    checked = 0
    for (name, *words), parser in all_parsers():
        for verb, below in verbs_of(parser).items() if "--home" in parser._option_string_actions else ():
            root, line = parser_of(name), [*words, "--json", "--home", "a", verb, *required_words(below, None)]
            options = root.parse(line)
            assert (options.home, options.json) == ("a", True)
            with pytest.raises(UsageError, match="--home is given more than once"):
                root.parse([*line, "--home", "b"])
            checked += 1
    assert checked


def test_comma_lists_add_up():
    options = parser_of("up").parse(["--inside", "private", "--inside=10.1.0.0/16,::1", "--inside", "private"])
    assert options.inside == "private,10.1.0.0/16,::1"


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("up --label a=hunter2 --label a=2", "a is given twice"),
        ("nodes label n1 a=hunter2 a=", "a is given twice"),
        ("catalog install gitea --set password=hunter2 --set password=2", "password is given twice"),
        ("apps set web env.A=hunter2 --plan env.A=2", "env.A"),
        ("apps logs web -n 1 --tail 2", "--lines is given more than once"),
        ("storage public site --website --no-website", "--website"),
        ("dns add a.example.com --ipv6 --no-ipv6", "--ipv6 and --no-ipv6 contradict each other"),
    ],
)
def test_a_contradiction_is_a_usage_error_that_quotes_no_value(line, message, capsys, tmp_path):
    assert main([*line.split(), "--home", str(tmp_path)]) == 2
    assert message in (error := capsys.readouterr().err) and "hunter2" not in error
