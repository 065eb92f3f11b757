//! RabbitMQ's LDAP query language, validated at startup.

use fancy_regex::{Regex, RegexBuilder};
use ldap3::Scope;
use warren_catalogue::backtracking;
use warren_types::erlang::Value::{Atom, Binary, List, Text, Tuple};
use warren_types::erlang::{self, Term};
use warren_types::syntax::Cursor;

use super::template::{Template, Variables};

/// Bounds the time that one match can take.
const BACKTRACK_MAX: usize = 50_000;

/// The forms that an error suggests.
const FORMS: [(&str, &str); 10] = [
    ("constant", "{constant, true | false}"),
    ("exists", "{exists, DN}"),
    ("in_group", "{in_group, DN[, Attribute]}"),
    ("in_group_nested", "{in_group_nested, DN[, Attribute[, subtree | single_level]]}"),
    ("not", "{'not', Query}"),
    ("and", "{'and', [Query, ...]}"),
    ("or", "{'or', [Query, ...]}"),
    ("for", "{for, [{Variable, Value, Query}, ...]}"),
    ("equals", "{equals, Value, Value}"),
    ("match", "{match, Value, Pattern}"),
];

/// A query that is true or false.
pub(super) struct Query {
    /// The query as text, for explanations.
    pub(super) text: String,
    pub(super) kind: Kind,
}

pub(super) enum Kind {
    Constant(bool),
    Exists(Template),
    InGroup { group: Template, attribute: String },
    InGroupNested { group: Template, attribute: String, scope: Scope },
    Not(Box<Query>),
    And(Vec<Query>),
    Or(Vec<Query>),
    For(Vec<Branch>),
    Equals(Value, Value),
    Match(Value, Pattern),
}

/// A branch of a `for` query. It applies if the variable has the value.
pub(super) struct Branch {
    pub(super) variable: String,
    /// `None` if the branch never applies.
    pub(super) value: Option<String>,
    pub(super) query: Query,
}

/// A query that results in strings.
pub(super) enum Value {
    Text(Template),
    Attribute { dn: Template, attribute: String },
}

/// The regular expression of a `match` query.
pub(super) enum Pattern {
    /// It has no variables, and is compiled once.
    Fixed(Box<Regex>),
    Computed(Value),
}

impl Query {
    pub(super) fn constant(value: bool) -> Self {
        Self { text: format!("{{constant, {value}}}"), kind: Kind::Constant(value) }
    }

    pub(super) fn from_term(term: &erlang::Value) -> Result<Self, String> {
        let elements = items(term);
        let [Atom(name), arguments @ ..] = elements.as_slice() else {
            return Err(format!("expected a query such as {{constant, true}}, found {term}"));
        };
        let all =
            |terms: &[Term]| terms.iter().map(|term| Self::from_term(&term.value)).collect::<Result<_, _>>();
        let kind = match (name.as_str(), arguments) {
            ("constant", [Atom(value)]) if value == "true" || value == "false" => {
                Kind::Constant(value == "true")
            }
            ("exists", [Text(dn) | Binary(dn)]) => Kind::Exists(Template(dn.clone())),
            ("in_group", [Text(group) | Binary(group), rest @ ..]) if rest.len() <= 1 => Kind::InGroup {
                group: Template(group.clone()),
                attribute: member_attribute(rest.first().copied())?,
            },
            ("in_group_nested", [Text(group) | Binary(group), rest @ ..]) if rest.len() <= 2 => {
                Kind::InGroupNested {
                    group: Template(group.clone()),
                    attribute: member_attribute(rest.first().copied())?,
                    scope: rest.get(1).copied().map_or(Ok(Scope::Subtree), scope)?,
                }
            }
            ("not", [query]) => Kind::Not(Box::new(Self::from_term(query)?)),
            ("and", [List(queries)]) => Kind::And(all(queries)?),
            ("or", [List(queries)]) => Kind::Or(all(queries)?),
            ("for", [List(branches)]) => {
                Kind::For(branches.iter().map(|term| branch(&term.value)).collect::<Result<_, _>>()?)
            }
            ("equals", [left, right]) => Kind::Equals(value(left)?, value(right)?),
            ("match", [subject, regex]) => Kind::Match(value(subject)?, pattern(regex)?),
            _ => {
                return Err(match FORMS.iter().find(|(known, _)| known == name) {
                    Some((_, form)) => format!("expected {form}, found {term}"),
                    None => {
                        let names = FORMS.map(|(known, _)| known).join(", ");
                        format!("unsupported query {name:?}; expected one of: {names}")
                    }
                });
            }
        };
        Ok(Self { text: term.to_string(), kind })
    }

    /// Reads a list of `{Tag, Query}` pairs.
    pub(super) fn tags_from_term(term: &erlang::Value) -> Result<Vec<(String, Self)>, String> {
        let invalid = |found: &erlang::Value| format!("expected [{{Tag, Query}}, ...], found {found}");
        let List(pairs) = term else { return Err(invalid(term)) };
        let pair = |pair: &Term| match items(&pair.value)[..] {
            [Atom(tag) | Text(tag) | Binary(tag), query] => Ok((tag.clone(), Self::from_term(query)?)),
            _ => Err(invalid(&pair.value)),
        };
        pairs.iter().map(pair).collect()
    }
}

/// Parses the Erlang term of a query. An error has a character position, because a query is usually one line.
pub(super) fn parse(text: &str) -> Result<erlang::Value, String> {
    let mut cursor = Cursor::new(text);
    erlang::parse_rest(&mut cursor).map(|term| term.value).map_err(|error| {
        format!("{error} at character {}", text.chars().count() - cursor.rest.chars().count() + 1)
    })
}

fn items(term: &erlang::Value) -> Vec<&erlang::Value> {
    if let Tuple(items) = term { items.iter().map(|item| &item.value).collect() } else { Vec::new() }
}

fn member_attribute(term: Option<&erlang::Value>) -> Result<String, String> {
    match term {
        None => Ok("member".into()),
        Some(Text(name) | Binary(name)) => attribute_name(name),
        Some(other) => Err(format!("expected an attribute name in double quotes, found {other}")),
    }
}

/// Validates an attribute name, which becomes part of a search filter.
pub(super) fn attribute_name(name: &str) -> Result<String, String> {
    let plain = name.chars().all(|character| character.is_ascii_alphanumeric() || "-.;:".contains(character));
    if plain && ldap3::parse_filter(format!("({name}=x)")).is_ok() {
        Ok(name.to_owned())
    } else {
        Err(format!("{name:?} is not a valid LDAP attribute name"))
    }
}

fn scope(term: &erlang::Value) -> Result<Scope, String> {
    match term.to_string().as_str() {
        "subtree" => Ok(Scope::Subtree),
        "single_level" | "singlelevel" | "one_level" | "onelevel" => Ok(Scope::OneLevel),
        other => Err(format!("expected the scope subtree or single_level, found {other}")),
    }
}

fn branch(term: &erlang::Value) -> Result<Branch, String> {
    let [Atom(variable), value @ (Atom(_) | Text(_) | Binary(_)), query] = items(term)[..] else {
        return Err(format!("expected {{Variable, Value, Query}} in a for query, found {term}"));
    };
    if !Variables::NAMES.contains(&variable.as_str()) {
        let names = Variables::NAMES.join(", ");
        return Err(format!("unknown variable {variable:?} in a for query; expected one of: {names}"));
    }
    Ok(Branch {
        variable: variable.clone(),
        value: branch_value(variable, value).cloned(),
        query: Query::from_term(query)?,
    })
}

/// RabbitMQ compares terms, so a value of another type than the variable's never matches.
fn branch_value<'a>(variable: &str, value: &'a erlang::Value) -> Option<&'a String> {
    match (variable, value) {
        ("resource" | "permission", Atom(value)) | ("user_dn", Text(value)) => Some(value),
        ("resource" | "permission" | "user_dn", _) => None,
        (_, Binary(value)) => Some(value),
        _ => None,
    }
}

/// Describes the branches of `for` queries that never apply.
pub(super) fn unreachable_branches(term: &erlang::Value) -> Vec<String> {
    let (List(children) | Tuple(children)) = term else { return Vec::new() };
    let mut found: Vec<_> = children.iter().flat_map(|child| unreachable_branches(&child.value)).collect();
    if let [Atom(name), List(branches)] = items(term)[..]
        && name == "for"
    {
        for branch in branches {
            if let [Atom(variable), value, _] = items(&branch.value)[..]
                && branch_value(variable, value).is_none()
            {
                found.push(format!("{{{variable}, {value}, ...}}"));
            }
        }
    }
    found
}

fn value(term: &erlang::Value) -> Result<Value, String> {
    match (term, items(term).as_slice()) {
        (Text(text) | Binary(text), _) => Ok(Value::Text(Template(text.clone()))),
        (_, [Atom(name), Text(text) | Binary(text)]) if name == "string" => {
            Ok(Value::Text(Template(text.clone())))
        }
        (_, [Atom(name), Text(dn) | Binary(dn), Text(attribute) | Binary(attribute)])
            if name == "attribute" =>
        {
            Ok(Value::Attribute { dn: Template(dn.clone()), attribute: attribute_name(attribute)? })
        }
        _ => Err(format!("expected a string, {{string, Text}} or {{attribute, DN, Name}}, found {term}")),
    }
}

fn pattern(term: &erlang::Value) -> Result<Pattern, String> {
    let value = value(term)?;
    if let Value::Text(template) = &value {
        let sample = template.fill(|_, _| "x".into());
        let regex = compile(&sample).map_err(|error| format!("{error} in {term}"))?;
        if sample == template.0 {
            return Ok(Pattern::Fixed(Box::new(regex)));
        }
    }
    Ok(Pattern::Computed(value))
}

pub(super) fn compile(pattern: &str) -> Result<Regex, String> {
    if let Some(hazard) = backtracking::hazard(pattern) {
        return Err(format!("invalid regular expression ({hazard})"));
    }
    let built = RegexBuilder::new(pattern).backtrack_limit(BACKTRACK_MAX).build();
    built.map_err(|error| format!("invalid regular expression ({error})"))
}
