//! The replacement of the cluster's certificate authority (CA).
//!
//! ```text
//!   Distribute ── all nodes trust both ──► Renew ── all have certificates of the new CA ──► Done
//! ```
//!
//! The ledger stores it in a document of the cluster's state. So it reaches every node, with and without a
//! replica of the journal, and the next dispatcher can continue it.

use std::fmt;

const CERTIFICATE_BEGIN: &str = "-----BEGIN CERTIFICATE-----";

/// The last or current replacement of the CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaRotation {
    /// The current step.
    pub step: RotationStep,
    /// The certificate of the new CA (PEM).
    pub new: String,
    /// The certificate of the CA that it replaces (PEM).
    pub old: String,
}

/// The steps of a replacement. The next one begins when all nodes have done their part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RotationStep {
    /// The nodes learn to trust the new CA, and the voters get its key. The old CA issues certificates.
    Distribute,
    /// The nodes get certificates of the new CA. They trust both.
    Renew,
    /// The nodes trust only the new CA.
    Done,
}

impl RotationStep {
    const ALL: [Self; 3] = [Self::Distribute, Self::Renew, Self::Done];

    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Distribute => "distribute",
            Self::Renew => "renew",
            Self::Done => "done",
        }
    }
}

impl CaRotation {
    /// Parses the text of the document.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (step, certificates) = text.split_once('\n')?;
        let step = RotationStep::ALL.into_iter().find(|known| known.as_str() == step)?;
        let (new, old) = certificates.split_at_checked(certificates.rfind(CERTIFICATE_BEGIN)?)?;
        let is_valid = new.starts_with(CERTIFICATE_BEGIN);
        is_valid.then(|| Self { step, new: new.to_owned(), old: old.to_owned() })
    }

    /// Returns the certificates of the CAs that nodes trust (PEM). The first one issues certificates.
    #[must_use]
    pub fn trusted(&self) -> String {
        match self.step {
            RotationStep::Distribute => self.old.clone() + &self.new,
            RotationStep::Renew => self.new.clone() + &self.old,
            RotationStep::Done => self.new.clone(),
        }
    }

    /// Returns the certificate of the CA that nodes no longer trust (PEM).
    #[must_use]
    pub fn replaced(&self) -> Option<&str> {
        (self.step == RotationStep::Done).then_some(&self.old)
    }
}

impl fmt::Display for CaRotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}{}", self.step.as_str(), self.new, self.old)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_is_stored_and_determines_the_trusted_cas() {
        let pem = |content: &str| format!("{CERTIFICATE_BEGIN}\n{content}\n-----END CERTIFICATE-----\n");
        let (new, old) = (pem("new"), pem("old"));
        let trusted = [old.clone() + &new, new.clone() + &old, new.clone()];
        for (step, trusted) in RotationStep::ALL.into_iter().zip(trusted) {
            let rotation = CaRotation { step, new: new.clone(), old: old.clone() };
            assert_eq!(CaRotation::parse(&rotation.to_string()), Some(rotation.clone()));
            assert_eq!(rotation.trusted(), trusted);
            assert_eq!(rotation.replaced().is_some(), step == RotationStep::Done);
        }
        for wrong in ["", "renew", "renew\n", &format!("renew\n{old}"), &format!("later\n{new}{old}")] {
            assert_eq!(CaRotation::parse(wrong), None, "{wrong}");
        }
    }
}
