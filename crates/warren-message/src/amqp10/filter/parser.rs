//! Parses a SQL expression by recursive descent. From the lowest precedence to the highest: `OR`, `AND`,
//! `NOT`, comparisons, `+ -`, `* / %`, signs. Types are not checked, because they depend on the message.

use std::collections::BTreeSet;

use super::lexer::{Kind, Token, tokenize};
use super::like::Pattern;
use super::view::Field;
use super::{FilterError, quoted};

#[derive(Clone, Debug)]
pub(super) enum Expression {
    Bool(bool),
    Integer(i128),
    Float(f64),
    Bytes(Vec<u8>),
    Field(Field),
    Now,
    Not(Box<Self>),
    And(Box<Self>, Box<Self>),
    Or(Box<Self>, Box<Self>),
    Compare(Comparison, Box<Self>, Box<Self>),
    Calculate(Arithmetic, Box<Self>, Box<Self>),
    Like(Box<Self>, Box<Pattern>),
    In(Box<Self>, Vec<Self>),
    IsNull(Field),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

const COMPARISONS: [(&str, Comparison); 7] = [
    ("=", Comparison::Equal),
    ("<>", Comparison::NotEqual),
    ("!=", Comparison::NotEqual),
    ("<", Comparison::Less),
    ("<=", Comparison::LessOrEqual),
    (">", Comparison::Greater),
    (">=", Comparison::GreaterOrEqual),
];
const ADDITIVE: [(&str, Arithmetic); 2] = [("+", Arithmetic::Add), ("-", Arithmetic::Subtract)];
const MULTIPLICATIVE: [(&str, Arithmetic); 3] =
    [("*", Arithmetic::Multiply), ("/", Arithmetic::Divide), ("%", Arithmetic::Remainder)];

type Parsed<T = Expression> = Result<T, FilterError>;

/// Parses an expression, and adds the names of its application properties to `keys`.
pub(super) fn parse(sql: &str, keys: &mut BTreeSet<String>) -> Parsed {
    let tokens = tokenize(sql)?;
    keys.extend(tokens.iter().filter_map(|token| match &token.kind {
        Kind::Identifier(Field::Application(key)) => Some(key.clone()),
        _ => None,
    }));
    let mut parser = Parser { rest: &tokens, end: sql.chars().count() + 1 };
    let expression = parser.disjunction()?;
    if parser.rest.is_empty() { Ok(expression) } else { Err(parser.expected("the end of the expression")) }
}

struct Parser<'a> {
    rest: &'a [Token<'a>],
    /// The position after the last character.
    end: usize,
}

impl<'a> Parser<'a> {
    fn disjunction(&mut self) -> Parsed {
        let mut left = self.conjunction()?;
        while self.accept("OR") {
            left = Expression::Or(left.into(), self.conjunction()?.into());
        }
        Ok(left)
    }

    fn conjunction(&mut self) -> Parsed {
        let mut left = self.negation()?;
        while self.accept("AND") {
            left = Expression::And(left.into(), self.negation()?.into());
        }
        Ok(left)
    }

    fn negation(&mut self) -> Parsed {
        if self.accept("NOT") { Ok(Expression::Not(self.negation()?.into())) } else { self.predicate() }
    }

    fn predicate(&mut self) -> Parsed {
        if let [Token { kind: Kind::Identifier(field), .. }, Token { text: "IS", .. }, rest @ ..] = self.rest
        {
            self.rest = rest;
            let (is_negated, test) = (self.accept("NOT"), Expression::IsNull(field.clone()));
            self.require("NULL")?;
            return Ok(if is_negated { Expression::Not(test.into()) } else { test });
        }
        let left = self.sum()?;
        if let Some(comparison) = self.operator(&COMPARISONS) {
            return Ok(Expression::Compare(comparison, left.into(), self.sum()?.into()));
        }
        let is_negated = self.accept("NOT");
        let test = if self.accept("LIKE") {
            Expression::Like(left.into(), self.pattern()?)
        } else if self.accept("IN") {
            Expression::In(left.into(), self.list()?)
        } else if is_negated {
            return Err(self.expected("LIKE or IN"));
        } else {
            left
        };
        Ok(if is_negated { Expression::Not(test.into()) } else { test })
    }

    fn pattern(&mut self) -> Parsed<Box<Pattern>> {
        let (position, pattern) = self.string()?;
        let mut escape = None;
        if self.accept("ESCAPE") {
            let (position, text) = self.string()?;
            let invalid = |_| FilterError::at(position, "ESCAPE needs exactly one character");
            escape = Some(text.parse::<char>().map_err(invalid)?);
        }
        Pattern::compile(pattern, escape).map(Box::new).map_err(|cause| FilterError::at(position, cause))
    }

    fn string(&mut self) -> Parsed<(usize, &'a str)> {
        let [Token { kind: Kind::String(text), position, .. }, rest @ ..] = self.rest else {
            return Err(self.expected("a string"));
        };
        self.rest = rest;
        Ok((*position, text))
    }

    fn list(&mut self) -> Parsed<Vec<Expression>> {
        self.require("(")?;
        let mut elements = vec![self.sum()?];
        while self.accept(",") {
            elements.push(self.sum()?);
        }
        self.require(")")?;
        Ok(elements)
    }

    fn sum(&mut self) -> Parsed {
        let mut left = self.product()?;
        while let Some(operator) = self.operator(&ADDITIVE) {
            left = Expression::Calculate(operator, left.into(), self.product()?.into());
        }
        Ok(left)
    }

    fn product(&mut self) -> Parsed {
        let mut left = self.signed()?;
        while let Some(operator) = self.operator(&MULTIPLICATIVE) {
            left = Expression::Calculate(operator, left.into(), self.signed()?.into());
        }
        Ok(left)
    }

    fn signed(&mut self) -> Parsed {
        let Some(sign) = self.operator(&ADDITIVE) else { return self.primary() };
        Ok(Expression::Calculate(sign, Expression::Integer(0).into(), self.primary()?.into()))
    }

    fn primary(&mut self) -> Parsed {
        if self.accept("(") {
            let inner = self.disjunction()?;
            return self.require(")").map(|()| inner);
        }
        if self.accept("UTC") {
            self.require("(")?;
            return self.require(")").map(|()| Expression::Now);
        }
        let value = match self.rest.first().map(|token| (&token.kind, token.text)) {
            Some((Kind::Syntax, text @ ("TRUE" | "FALSE"))) => Expression::Bool(text == "TRUE"),
            Some((Kind::Integer(number), _)) => Expression::Integer(*number),
            Some((Kind::Float(number), _)) => Expression::Float(*number),
            Some((Kind::String(text), _)) => Expression::Bytes(text.clone().into_bytes()),
            Some((Kind::Binary(bytes), _)) => Expression::Bytes(bytes.clone()),
            Some((Kind::Identifier(field), _)) => Expression::Field(field.clone()),
            Some((Kind::Syntax, _)) | None => return Err(self.expected("a value")),
        };
        self.rest.split_off_first();
        Ok(value)
    }

    fn operator<T: Copy>(&mut self, operators: &[(&str, T)]) -> Option<T> {
        operators.iter().find(|(text, _)| self.accept(text)).map(|(_, operator)| *operator)
    }

    /// Consumes the next token if it is this keyword or operator.
    fn accept(&mut self, syntax: &str) -> bool {
        self.rest.first().is_some_and(|token| token.text == syntax) && self.rest.split_off_first().is_some()
    }

    fn require(&mut self, syntax: &str) -> Parsed<()> {
        if self.accept(syntax) { Ok(()) } else { Err(self.expected(&quoted(syntax))) }
    }

    fn expected(&self, what: &str) -> FilterError {
        match self.rest.first() {
            Some(next) => {
                FilterError::at(next.position, format!("expected {what}, found {}", quoted(next.text)))
            }
            None => FilterError::at(self.end, format!("expected {what}, found the end of the expression")),
        }
    }
}
