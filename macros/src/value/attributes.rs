//! Accepts only the attributes of serde with which decoding undoes encoding.

use proc_macro2::Ident;
use quote::ToTokens as _;
use syn::ext::IdentExt as _;
use syn::meta::ParseNestedMeta;
use syn::{Attribute, Error, LitStr, Result, Token};

/// What the attributes of a type, a variant or a field say about names.
#[derive(Default)]
pub(super) struct Options {
    rename: Option<String>,
    aliases: Vec<String>,
    /// That of its fields or variants.
    pub(super) case: Case,
    /// That of the fields in an enum's variants.
    pub(super) case_of_fields: Case,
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
    taken: Vec<(String, Ident)>,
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
            "default" if !option.input.peek(Token![=]) => {}
            "crate" | "default" => drop(text()?),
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
        let own = options.rename.clone().unwrap_or_else(|| ident.unraw().to_string());
        for name in options.aliases.iter().chain([&own]) {
            let name = self.comparable(name);
            if let Some((_, other)) = self.taken.iter().find(|(taken, owner)| *taken == name && owner != ident) {
                let problem = format!("`{ident}` and `{other}` may have the same name in JSON: rename one");
                return Err(Error::new_spanned(ident, problem));
            }
            self.taken.push((name, ident.clone()));
        }
        Ok(())
    }

    /// Each of serde's rules changes only the case of ASCII letters, and the separators between words.
    fn comparable(&self, name: &str) -> String {
        match self.case {
            Case::Kept => name.into(),
            Case::Converted => name.replace(['_', '-'], "").to_ascii_lowercase(),
        }
    }
}
