//! Declares each setting once: its name, type, default, effect of a reload, and a line of documentation. Everything
//! else is derived from that:
//!
//! ```text
//!   settings! ─┬─► the field of a part's options that its value is parsed into, or else a field of the table's type
//!              └─► a KeyTable ─► parsing, ranges (schema) · defaults (sources) · flags, help · reload · DebugConfig
//!                             the manual (a test compares them)
//! ```

use std::{any::Any, collections::BTreeMap, time::Duration};

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use crate::duration;

/// The known keys of an object.
#[derive(Debug)]
pub struct KeyTable {
    /// Name of the type that the object is parsed into.
    pub name: &'static str,
    /// Whether names are compared without underscores (`ServiceID` is `service_id`).
    pub any_style: bool,
    pub effective: &'static [SettingKey],
    /// Keys that are accepted without effect.
    pub ineffective: &'static [SettingKey],
}

/// A known key.
#[derive(Clone, Copy, Debug)]
pub struct SettingKey {
    pub name: &'static str,
    /// Alternative names.
    pub aliases: &'static [&'static str],
    pub value_type: ValueType,
    pub effect: KeyEffect,
    /// The range of integers that its type can hold.
    pub type_range: [i64; 2],
    /// The smallest valid number, if that is above the type's.
    pub min: Option<i64>,
    /// The largest valid number, if that is below the type's.
    pub max: Option<i64>,
    /// The default, written as in a file; empty for an empty value, `false` and zero.
    pub default: &'static str,
    /// In place of `default`: takes it from the options of the part that the setting belongs to (see [`default_of`]).
    pub default_of: Option<fn() -> String>,
    /// Parses a value into the field of a part's options, if these are the options that the setting belongs to.
    pub set_option: Option<SetOption>,
    /// The default with `-dev`, if it differs.
    pub dev: &'static str,
    /// Description of a default that depends on other settings.
    pub default_text: &'static str,
    /// The effect of a reload after a change.
    pub reload: Reload,
    /// The flags of `usher agent` that set it.
    pub flags: &'static [&'static str],
    /// Its name in `DebugConfig`, if the value is shown there unchanged.
    pub debug: &'static str,
    pub secret: bool,
    /// Documentation in one line of Markdown.
    pub help: &'static str,
}

type SetOption = fn(&Value, &mut dyn Any) -> Result<(), serde_json::Error>;

/// The type of a key's value.
#[derive(Clone, Copy, Debug)]
pub enum ValueType {
    /// `true` or `false`.
    Bool,
    Int,
    Float,
    String,
    Duration,
    StringList,
    /// A list of strings, or a single string in place of a list with one element.
    StringOrList,
    StringMap,
    StringListMap,
    DurationMap,
    Object(&'static KeyTable),
    ObjectList(&'static KeyTable),
    ObjectMap(&'static KeyTable),
    /// Any value; ignored.
    Any,
}

/// The effect of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyEffect {
    Used,
    /// No effect, since there is nothing to change here (`disable_update_check`). No warning.
    Ignored,
    /// Not implemented yet. Causes a warning.
    NotBuilt,
    /// Part of the service mesh, which Usher does not have. Causes a warning.
    Mesh,
    /// Part of Consul Enterprise or HashiCorp's cloud. Causes a warning.
    Enterprise,
    /// Without effect in Consul for years, but still found in files. Causes a warning.
    Outdated,
}

/// The effect of a reload on a changed setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reload {
    /// The change takes effect at the next start.
    Waits,
    /// The change takes effect at once.
    Now,
    /// A new value takes effect at once; a removed one stays in effect until the next start.
    Replaced,
    /// Like [`Self::Now`], except for checks, where the change takes effect at the next start.
    NotForChecks,
}

impl SettingKey {
    /// All attributes empty.
    pub const NONE: Self = Self {
        name: "",
        aliases: &[],
        value_type: ValueType::Any,
        effect: KeyEffect::Used,
        type_range: [i64::MIN, i64::MAX],
        min: None,
        max: None,
        default: "",
        default_of: None,
        set_option: None,
        dev: "",
        default_text: "",
        reload: Reload::Waits,
        flags: &[],
        debug: "",
        secret: false,
        help: "",
    };

    const fn of(name: &'static str, value_type: ValueType, effect: KeyEffect) -> Self {
        Self { name, value_type, effect, ..Self::NONE }
    }

    /// The default as in a file.
    pub fn default_value(&self) -> String {
        self.default_of.map_or_else(|| self.default.to_owned(), |of_part| of_part())
    }

    /// Adds the flags that set it.
    pub const fn flags(mut self, flags: &'static [&'static str]) -> Self {
        self.flags = flags;
        self
    }
}

impl KeyEffect {
    /// The reason why a key has no effect.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Mesh => "belongs to the service mesh, which is not part of this product",
            Self::Enterprise => "belongs to Consul Enterprise or HCP",
            Self::Outdated => "is obsolete and can be removed",
            Self::Used | Self::Ignored => "is not needed here",
            Self::NotBuilt => "is not supported",
        }
    }
}

impl ValueType {
    /// Formats a value of this type for people.
    pub fn format_value(self, value: &Value) -> String {
        match (self, value) {
            (Self::Duration, value) => duration::format(duration::from_nanos(value.as_i64().unwrap_or_default())),
            (Self::ObjectList(_), Value::Array(items)) => format!("{} in all", items.len()),
            (_, Value::String(text)) => text.clone(),
            (_, value) => value.to_string(),
        }
    }

    /// The table of the objects within it.
    pub fn inner(self) -> Option<&'static KeyTable> {
        match self {
            Self::Object(table) | Self::ObjectList(table) | Self::ObjectMap(table) => Some(table),
            _ => None,
        }
    }
}

impl KeyTable {
    /// A table without keys.
    pub const NONE: Self = Self { name: "", any_style: false, effective: &[], ineffective: &[] };

    /// All known keys.
    pub fn keys(&self) -> impl Iterator<Item = &'static SettingKey> + Clone + use<> {
        self.effective.iter().chain(self.ineffective)
    }

    /// Finds a key by its name or an alias.
    pub fn find(&self, name: &str) -> Option<&'static SettingKey> {
        self.keys().find(|key| self.same(key.name, name) || key.aliases.iter().any(|alias| self.same(alias, name)))
    }

    /// Parses the values of all settings that belong to `options` into them.
    pub fn set_options(&self, values: &Map<String, Value>, options: &mut dyn Any) -> Result<(), serde_json::Error> {
        self.effective.iter().try_for_each(|key| match (values.get(key.name), key.set_option, key.value_type) {
            (Some(value), Some(set), _) => set(value, options),
            (Some(Value::Object(values)), None, ValueType::Object(table)) => table.set_options(values, options),
            _ => Ok(()),
        })
    }

    /// Parses values into the fields of a type that [`settings!`] declared, which are in the order of the keys. A derived
    /// reader would have code for each field.
    pub fn read_fields(
        &self,
        mut values: Map<String, Value>,
        fields: &mut [&mut dyn ParsedField],
    ) -> Result<(), serde_json::Error> {
        let mut keys = self.effective.iter().zip(fields);
        keys.try_for_each(|(key, field)| values.remove(key.name).map_or(Ok(()), |value| field.parse(value)))
    }

    fn same(&self, known: &str, given: &str) -> bool {
        if known.eq_ignore_ascii_case(given) {
            return true;
        }
        if !self.any_style {
            return false;
        }
        let [known, given] =
            [known, given].map(|text| text.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase()));
        known.eq(given)
    }
}

/// A key that takes effect.
pub const fn used(name: &'static str, kind: ValueType, help: &'static str) -> SettingKey {
    SettingKey { help, ..SettingKey::of(name, kind, KeyEffect::Used) }
}

/// A key without effect, since there is nothing to change here.
pub const fn ignored(name: &'static str, kind: ValueType) -> SettingKey {
    SettingKey::of(name, kind, KeyEffect::Ignored)
}

/// A key of a feature that is not implemented yet.
pub const fn not_built(name: &'static str, kind: ValueType) -> SettingKey {
    SettingKey::of(name, kind, KeyEffect::NotBuilt)
}

/// A key of the service mesh.
pub const fn mesh(name: &'static str, kind: ValueType) -> SettingKey {
    SettingKey::of(name, kind, KeyEffect::Mesh)
}

/// A key of Consul Enterprise.
pub const fn enterprise(name: &'static str, kind: ValueType) -> SettingKey {
    SettingKey::of(name, kind, KeyEffect::Enterprise)
}

/// A type that a setting's value is parsed into.
pub trait Setting {
    /// The type of the value in files.
    const VALUE_TYPE: ValueType;
    /// The range of integers it can hold.
    const RANGE: [i64; 2] = [i64::MIN, i64::MAX];
}

/// A field that a setting's value is parsed into.
pub trait ParsedField {
    fn parse(&mut self, value: Value) -> Result<(), serde_json::Error>;
}

impl<T: DeserializeOwned> ParsedField for T {
    fn parse(&mut self, value: Value) -> Result<(), serde_json::Error> {
        serde_json::from_value(value).map(|parsed| *self = parsed)
    }
}

/// A type whose fields are settings.
pub trait SettingGroup {
    /// The keys of the fields.
    const TABLE: &'static KeyTable;
}

/// Declares a type whose fields are settings: `name: type { attributes that differ from SettingKey::NONE }`.
///
/// With `name: type => PartOptions.field { … }` the value goes to that field of a part's options instead
/// ([`KeyTable::set_options`]), and its default comes from there.
#[macro_export]
macro_rules! settings {
    (@field $type:ty) => { $type };
    (@field $type:ty => $options:ident) => { serde::de::IgnoredAny };
    (@attributes $type:ty) => { $crate::schema::key::SettingKey::NONE };
    (@attributes $type:ty => $options:ident $(.$path:ident)+) => {
        $crate::schema::key::SettingKey {
            default_of: $crate::default_of!($options, $($path).+),
            set_option: Some(|value, options| {
                if let Some(options) = options.downcast_mut::<$options>() {
                    let value = <$type as serde::Deserialize>::deserialize(value)?;
                    options$(.$path)+ = $crate::schema::key::FromSetting::from_setting(value);
                }
                Ok(())
            }),
            ..$crate::schema::key::SettingKey::NONE
        }
    };
    (
        $(#[$about:meta])*
        $visible:vis struct $name:ident { $($option:ident: $given:expr),* $(,)? }
        $($key:ident: $type:ty $(=> $options:ident $(.$path:ident)+)? { $($field:ident: $value:expr),* $(,)? })*
    ) => {
        $(#[$about])*
        #[derive(Clone, Debug, Default)]
        #[allow(dead_code, reason = "settings that go to the options of a part are not read here")]
        $visible struct $name { $($visible $key: $crate::settings!(@field $type $(=> $options)?),)* }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let values = <serde_json::Map<_, _> as serde::Deserialize>::deserialize(deserializer)?;
                let mut group = Self::default();
                let table = <Self as $crate::schema::key::SettingGroup>::TABLE;
                table.read_fields(values, &mut [$(&mut group.$key),*]).map_err(serde::de::Error::custom)?;
                Ok(group)
            }
        }

        #[allow(clippy::needless_update, reason = "a row may give every attribute")]
        impl $crate::schema::key::SettingGroup for $name {
            const TABLE: &'static $crate::schema::key::KeyTable = &$crate::schema::key::KeyTable {
                name: stringify!($name),
                effective: &[$($crate::schema::key::SettingKey {
                    name: stringify!($key),
                    value_type: <$type as $crate::schema::key::Setting>::VALUE_TYPE,
                    type_range: <$type as $crate::schema::key::Setting>::RANGE,
                    $($field: $value,)*
                    ..$crate::settings!(@attributes $type $(=> $options $(.$path)+)?)
                }),*],
                $($option: $given,)*
                ..$crate::schema::key::KeyTable::NONE
            };
        }
    };
}
pub use settings;

/// The attribute `default_of` for a field in the `Default` of a part's options: `default_of!(DnsPolicy, soa.retry)`.
#[macro_export]
macro_rules! default_of {
    ($options:ty, $($field:ident).+) => {
        Some(|| $crate::schema::key::FileText::file_text(&<$options>::default().$($field).+))
    };
}
pub use default_of;

/// The type of an option that a setting of type `T` is stored in. Negative numbers and durations count as zero.
pub trait FromSetting<T> {
    fn from_setting(value: T) -> Self;
}

impl<T> FromSetting<T> for T {
    fn from_setting(value: T) -> Self {
        value
    }
}

impl FromSetting<DurationNs> for Duration {
    fn from_setting(time: DurationNs) -> Self {
        time.to_duration()
    }
}

impl FromSetting<DurationNs> for Option<Duration> {
    fn from_setting(time: DurationNs) -> Self {
        time.positive()
    }
}

impl FromSetting<i64> for usize {
    fn from_setting(number: i64) -> Self {
        Self::try_from(number.max(0)).unwrap_or(Self::MAX)
    }
}

impl<T, V: FromSetting<T>> FromSetting<BTreeMap<String, T>> for Vec<(String, V)> {
    fn from_setting(map: BTreeMap<String, T>) -> Self {
        map.into_iter().map(|(name, value)| (name, V::from_setting(value))).collect()
    }
}

/// A value that can be written as in a file.
pub trait FileText {
    fn file_text(&self) -> String;
}

impl FileText for Duration {
    /// Without the units that are zero: `72h`, not `72h0m0s`.
    fn file_text(&self) -> String {
        match self.as_secs() {
            seconds if self.subsec_nanos() > 0 || seconds == 0 || seconds % 60 > 0 => duration::format(*self),
            seconds if seconds % 3600 > 0 => format!("{}m", seconds / 60),
            seconds => format!("{}h", seconds / 3600),
        }
    }
}

impl<T: FileText> FileText for Option<T> {
    fn file_text(&self) -> String {
        self.as_ref().map_or_default(T::file_text)
    }
}

macro_rules! displayed {
    ($($type:ty),*) => { $(impl FileText for $type { fn file_text(&self) -> String { self.to_string() } })* };
}

/// Lists and maps are empty by default.
impl<T> FileText for Vec<T> {
    fn file_text(&self) -> String {
        String::new()
    }
}

impl FileText for bool {
    fn file_text(&self) -> String {
        if *self { "true" } else { "" }.to_owned()
    }
}

displayed!(u16, u32, u64, usize, String);

macro_rules! kinds {
    ($($type:ty: $kind:ident,)*) => { $(impl Setting for $type { const VALUE_TYPE: ValueType = ValueType::$kind; })* };
}
kinds! {
    bool: Bool,
    i64: Int,
    f64: Float,
    String: String,
    DurationNs: Duration,
    Vec<String>: StringList,
    BTreeMap<String, String>: StringMap,
    BTreeMap<String, Vec<String>>: StringListMap,
    BTreeMap<String, DurationNs>: DurationMap,
}

macro_rules! numbers {
    ($($type:ty: $max:expr,)*) => {
        $(impl Setting for $type {
            const VALUE_TYPE: ValueType = ValueType::Int;
            const RANGE: [i64; 2] = [0, $max];
        })*
    };
}
numbers! {
    u16: u16::MAX as i64,
    u32: u32::MAX as i64,
    u64: i64::MAX,
    usize: i64::MAX,
}

impl<T: Setting> Setting for Option<T> {
    const VALUE_TYPE: ValueType = T::VALUE_TYPE;
    const RANGE: [i64; 2] = T::RANGE;
}

impl<T: SettingGroup> Setting for T {
    const VALUE_TYPE: ValueType = ValueType::Object(T::TABLE);
}

impl<T: SettingGroup> Setting for Vec<T> {
    const VALUE_TYPE: ValueType = ValueType::ObjectList(T::TABLE);
}

impl<T: SettingGroup> Setting for BTreeMap<String, T> {
    const VALUE_TYPE: ValueType = ValueType::ObjectMap(T::TABLE);
}

/// A duration in nanoseconds, as in Go. May be negative; each setting decides which values are valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct DurationNs(pub i64);

impl DurationNs {
    /// Converts it; negative values become zero.
    pub fn to_duration(self) -> Duration {
        duration::from_nanos(self.0)
    }

    /// Converts it; `None` for zero.
    pub fn non_zero(self) -> Option<Duration> {
        (self.0 != 0).then(|| self.to_duration())
    }

    /// Converts it; `None` for zero and negative values.
    pub fn positive(self) -> Option<Duration> {
        (self.0 > 0).then(|| self.to_duration())
    }
}
