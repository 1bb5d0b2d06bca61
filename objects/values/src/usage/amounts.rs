//! Quantities by resource name, as in a container's requests or a quota.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;

use crate::formats;
use crate::quantity::Quantity;

/// A map from resource names to quantities. Equality compares numeric values, not notation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Amounts(BTreeMap<String, Quantity>);

impl Amounts {
    /// Reads a JSON object, skipping invalid quantities.
    pub fn from_json(value: &Value) -> Self {
        let read = |(name, amount): (&String, &Value)| {
            let quantity = match amount {
                Value::String(text) => Quantity::parse(text),
                other => Quantity::parse(&other.to_string()),
            };
            Some((name.clone(), quantity.ok()?))
        };
        value.as_object().into_iter().flatten().filter_map(read).collect()
    }

    /// Converts the amounts to a JSON object.
    pub fn to_json(&self) -> Value {
        self.0.iter().map(|(name, amount)| (name.clone(), amount.to_string())).collect()
    }

    /// Returns the amount of a resource.
    pub fn get(&self, name: &str) -> Option<&Quantity> {
        self.0.get(name)
    }

    /// Returns the resource names and amounts, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Quantity)> {
        self.0.iter().map(|(name, amount)| (name.as_str(), amount))
    }

    /// Returns the resource names in sorted order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns whether no amount is set.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets the amount of a resource.
    pub fn set(&mut self, name: impl Into<String>, amount: Quantity) {
        self.0.insert(name.into(), amount);
    }

    /// Adds the amounts in `more`, resource by resource.
    pub fn add(&mut self, more: &Self) {
        for (name, amount) in &more.0 {
            match self.0.get_mut(name) {
                Some(sum) => *sum += amount,
                None => self.set(name, amount.clone()),
            }
        }
    }

    /// Raises each amount to the amount in `least`, if that is larger.
    pub fn raise_to(&mut self, least: &Self) {
        for (name, amount) in &least.0 {
            if self.0.get(name).is_none_or(|there| there < amount) {
                self.set(name, amount.clone());
            }
        }
    }

    /// Subtracts the amounts in `less`, stopping at zero.
    pub fn reduce(&mut self, less: &Self) {
        for (name, amount) in &less.0 {
            if let Some(rest) = self.0.get_mut(name) {
                *rest -= amount;
                if rest.is_negative() {
                    *rest = Quantity::from(0);
                }
            }
        }
    }

    /// Returns the increase of each resource that grew compared with `before`.
    #[must_use]
    pub fn growth_from(&self, before: &Self) -> Self {
        let mut growth = self.clone();
        growth.reduce(before);
        growth.0.retain(|_, amount| !amount.is_zero());
        growth
    }

    /// Returns only the amounts whose resource names satisfy `is_wanted`.
    #[must_use]
    pub fn only(&self, is_wanted: impl Fn(&str) -> bool) -> Self {
        let wanted = self.0.iter().filter(|(name, _)| is_wanted(name));
        wanted.map(|(name, amount)| (name.clone(), amount.clone())).collect()
    }
}

impl FromIterator<(String, Quantity)> for Amounts {
    fn from_iter<T: IntoIterator<Item = (String, Quantity)>>(amounts: T) -> Self {
        Self(amounts.into_iter().collect())
    }
}

/// Formats the amounts as in quota error messages: `cpu=1,memory=1Gi`.
impl fmt::Display for Amounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (name, amount)) in self.0.iter().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            write!(f, "{comma}{name}={amount}")?;
        }
        Ok(())
    }
}

/// Returns whether a resource name has no domain or is in the `kubernetes.io` domain.
pub fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Returns whether a resource name has a third-party domain and is short enough to form a valid
/// quota name.
pub fn is_extended(name: &str) -> bool {
    !is_native(name)
        && !name.starts_with("requests.")
        && formats::qualified_name(&format!("requests.{name}")).is_empty()
}
