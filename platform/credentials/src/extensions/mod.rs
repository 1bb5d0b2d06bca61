//! Reads the extensions of a certificate that decide whether it is trusted.
//!
//! Compat: Go's `crypto/x509` decides which extensions count as understood. It also rejects
//! malformed extensions that it does not use, so this module checks their form too.

mod constraints;
pub(crate) mod policies;

use std::collections::BTreeSet;

use self::constraints::NameConstraints;
use self::policies::Policies;
use crate::der::{self, Element};
use crate::names::AlternativeName;

/// The OID `authorityInfoAccess`, 1.3.6.1.5.5.7.1.1.
const AUTHORITY_INFO_ACCESS: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x01, 0x01];
/// The bit `keyCertSign` in the first byte of the key usage.
const SIGNS_CERTIFICATES: u8 = 0x04;

/// The extensions of one certificate.
#[derive(Debug, Clone, Default)]
pub(crate) struct Extensions {
    /// The CA flag of the basic constraints, or `None` without that extension.
    pub(crate) is_ca: Option<bool>,
    /// How many CAs may stand between this certificate and a leaf.
    pub(crate) path_length: Option<usize>,
    /// Whether the certificate lists key usages that do not include certificate signing.
    pub(crate) forbids_signing: bool,
    /// The OIDs of the extended key usages. An empty list allows all usages.
    pub(crate) purposes: Vec<Vec<u8>>,
    pub(crate) constraints: Option<NameConstraints>,
    pub(crate) policies: Policies,
    pub(crate) key_id: Option<Vec<u8>>,
    pub(crate) issuer_key_id: Option<Vec<u8>>,
    /// The alternative names as they are encoded.
    pub(crate) raw_names: Option<Vec<u8>>,
    /// Whether a critical extension is not understood.
    pub(crate) has_unknown_critical: bool,
}

impl Extensions {
    /// Reads a list of extensions, whose alternative names are `names`.
    pub(crate) fn read(list: &[Element<'_>], names: &[AlternativeName]) -> Option<Self> {
        let mut read = Extensions::default();
        for extension in list {
            let (kind, is_critical, value) = match extension.children(der::SEQUENCE)?[..] {
                [kind, value] => (kind, false, value),
                [kind, critical, value] => (kind, critical.boolean()?, value),
                _ => return None,
            };
            let value = || Element::read(value.expect(der::OCTET_STRING)?);
            let is_understood = match kind.oid()? {
                // The key identifier extensions and the authority information access extension must
                // not be critical.
                [0x55, 0x1d, 14 | 35] | AUTHORITY_INFO_ACCESS if is_critical => return None,
                [0x55, 0x1d, 17] => {
                    names.iter().all(AlternativeName::is_well_formed).then_some(())?;
                    read.raw_names = Some(value()?.raw.to_vec());
                    !names.is_empty()
                }
                [0x55, 0x1d, 30] => {
                    !read.constraints.insert(NameConstraints::read(value()?)?).has_unknown_types
                }
                [0x55, 0x1d, number @ (14 | 15 | 19 | 31..=33 | 35..=37 | 54)] => {
                    read.add(*number, value()?)?;
                    true
                }
                AUTHORITY_INFO_ACCESS => {
                    for access in value()?.children(der::SEQUENCE)? {
                        access.fields::<2>()?[0].oid()?;
                    }
                    true
                }
                _ => false,
            };
            read.has_unknown_critical |= is_critical && !is_understood;
        }
        Some(read)
    }

    /// Reads the extension 2.5.29.`number`.
    fn add(&mut self, number: u8, value: Element<'_>) -> Option<()> {
        let members = || value.children(der::SEQUENCE);
        match number {
            14 => self.key_id = Some(value.expect(der::OCTET_STRING)?.to_vec()),
            15 => {
                let bits = value.bits()?;
                let (first, second) = (*bits.first().unwrap_or(&0), *bits.get(1).unwrap_or(&0));
                let lists_usages = first != 0 || second & 0x80 != 0;
                self.forbids_signing = lists_usages && first & SIGNS_CERTIFICATES == 0;
            }
            19 => {
                let (is_ca, length) = match members()?[..] {
                    [] => (false, None),
                    [length @ Element { tag: der::INTEGER, .. }] => (false, Some(length.count()?)),
                    [is_ca] => (is_ca.boolean()?, None),
                    [is_ca, length] => (is_ca.boolean()?, Some(length.count()?)),
                    _ => return None,
                };
                (self.is_ca, self.path_length) = (Some(is_ca), length);
            }
            // CRL distribution points. Only full names are allowed.
            31 => {
                for point in members()? {
                    let fields = point.children(der::SEQUENCE)?;
                    if let Some(name) = fields.first().and_then(|it| it.expect(der::CONTEXT_0)) {
                        Element::read(name)?.children(der::CONTEXT_0)?;
                    }
                }
            }
            32 => {
                let mut listed = BTreeSet::new();
                for policy in members()? {
                    let kind = policy.children(der::SEQUENCE)?.first()?.long_oid()?;
                    listed.insert(kind.to_vec()).then_some(())?;
                }
                self.policies.listed = listed;
            }
            33 => {
                for mapping in members()? {
                    let [from, to] = mapping.fields()?;
                    let mapping = (from.long_oid()?.to_vec(), to.long_oid()?.to_vec());
                    self.policies.mappings.push(mapping);
                }
            }
            35 => {
                let id = members()?.first().and_then(|field| field.expect(0x80));
                self.issuer_key_id = id.map(<[u8]>::to_vec);
            }
            36 => self.policies.read_constraints(&members()?)?,
            37 => {
                let kinds = members()?.into_iter().map(|kind| Some(kind.oid()?.to_vec()));
                self.purposes = kinds.collect::<Option<_>>()?;
            }
            54 => self.policies.any_policy_allowed_for = Some(value.count()?),
            _ => return None,
        }
        Some(())
    }
}
