//! Accepts only the attributes of serde with which decoding undoes encoding.

use proc_macro2::Ident;
use quote::ToTokens as _;
use syn::ext::IdentExt as _;
use syn::meta::ParseNestedMeta;
use syn::{Attribute, Error, LitStr, Result, Token};

/// The attributes of a type, a variant or a field.
#[derive(Default)]
pub(super) struct Options {
    rename: Option<String>,
    aliases: Vec<String>,
    /// That of its fields or variants.
    pub(super) case: Case,
    /// That of the fields in an enum's variants.
    pub(super) case_of_fields: Case,
    default: Option<DefaultValue>,
    /// It has `skip_serializing_if = "Option::is_none"`.
    pub(super) skips_none: bool,
}

/// Where a missing value comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DefaultValue {
    OfType,
    Function,
}

/// Whether a rule such as `rename_all` converts names.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Case {
    #[default]
    Kept,
    Converted,
}

/// The names under which the fields of one object, or the variants of one enum, are read.
pub(super) struct Names {
    case: Case,
    taken: Vec<(Name, Ident)>,
}

struct Name {
    text: String,
    case: Case,
}

impl Options {
    /// serde reports an attribute that is in the wrong place.
    pub(super) fn of(attributes: &[Attribute]) -> Result<Self> {
        let mut options = Self::default();
        for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("serde")) {
            attribute.parse_nested_meta(|option| options.read(&option))?;
        }
        Ok(options)
    }

    /// Whether a missing `Option` is decoded as `None`. The default of its container could have any value.
    pub(super) fn is_none_if_missing(&self, container: &Self) -> bool {
        match self.default {
            Some(default) => default == DefaultValue::OfType,
            None => container.default.is_none(),
        }
    }

    fn read(&mut self, option: &ParseNestedMeta<'_>) -> Result<()> {
        let name = option.path.to_token_stream().to_string();
        let text = || {
            if !option.input.peek(Token![=]) {
                return Err(unsupported(option, &format!("`{name}` with a name for each direction")));
            }
            Ok(option.value()?.parse::<LitStr>()?.value())
        };
        match &*name {
            "deny_unknown_fields" | "transparent" => {}
            "crate" => drop(text()?),
            "default" if !option.input.peek(Token![=]) => self.default = Some(DefaultValue::OfType),
            "default" => self.default = text().and(Ok(Some(DefaultValue::Function)))?,
            "skip_serializing_if" if text()? == "Option::is_none" => self.skips_none = true,
            "skip_serializing_if" => return Err(unsupported(option, "another condition than `Option::is_none`")),
            "alias" => self.aliases.push(text()?),
            "rename" => self.rename = Some(text()?),
            "rename_all" => self.case = text().and(Ok(Case::Converted))?,
            "rename_all_fields" => self.case_of_fields = text().and(Ok(Case::Converted))?,
            _ => return Err(unsupported(option, &format!("`{name}`"))),
        }
        // serde_json encodes the types with such names in its own way.
        if self.rename.as_ref().is_some_and(|name| name.starts_with("$serde_json")) {
            return Err(unsupported(option, "this name"));
        }
        Ok(())
    }
}

fn unsupported(option: &ParseNestedMeta<'_>, what: &str) -> Error {
    let problem = format!(
        "#[gristmill::value] does not support {what}, with which a value could change: derive `Serialize` and \
         `Deserialize` instead"
    );
    Error::new_spanned(&option.path, problem)
}

impl Names {
    pub(super) const fn new(case: Case) -> Self {
        Self { case, taken: Vec::new() }
    }

    /// Adds the names of a field or a variant, unless another one may have any of them.
    pub(super) fn add(&mut self, ident: &Ident, options: &Options) -> Result<()> {
        let explicit = |text: &String| Name { text: text.clone(), case: Case::Kept };
        let own =
            options.rename.as_ref().map_or_else(|| Name { text: ident.unraw().to_string(), case: self.case }, explicit);
        for name in options.aliases.iter().map(explicit).chain([own]) {
            if let Some((_, other)) = self.taken.iter().find(|(taken, owner)| owner != ident && taken.may_equal(&name))
            {
                let problem = format!(
                    "`{ident}` and `{other}` may have the same name in JSON: state the name of each with `rename`"
                );
                return Err(Error::new_spanned(ident, problem));
            }
            self.taken.push((name, ident.clone()));
        }
        Ok(())
    }
}

impl Name {
    /// Each of serde's rules changes only the case of ASCII letters, and the separators between words.
    fn may_equal(&self, other: &Self) -> bool {
        let letters = |name: &Self| name.text.replace(['_', '-'], "").to_ascii_lowercase();
        match self.case.max(other.case) {
            Case::Kept => self.text == other.text,
            Case::Converted => letters(self) == letters(other),
        }
    }
}
