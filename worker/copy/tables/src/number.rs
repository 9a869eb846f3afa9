//! Reads and prints decimal numbers without the errors of floats.

use std::fmt;

/// A number like `-12.50e3`.
pub(crate) struct Number<'a> {
    is_negative: bool,
    whole: &'a [u8],
    fraction: &'a [u8],
    exponent: i64,
}

fn split_digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count())
}

impl<'a> Number<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (whole, rest) = split_digits(text.strip_prefix(['-', '+']).unwrap_or(text).as_bytes());
        let (fraction, rest) = split_digits(rest.strip_prefix(b".").unwrap_or(rest));
        let exponent = match rest {
            [] => 0,
            [b'e' | b'E', digits @ ..] => str::from_utf8(digits).ok()?.parse::<i16>().ok()?.into(),
            _ => return None,
        };
        let number = Self { is_negative: text.starts_with('-'), whole, fraction, exponent };
        (!whole.is_empty() || !fraction.is_empty()).then_some(number)
    }

    /// Returns whether it is written like `007`.
    pub(crate) fn has_leading_zero(&self) -> bool {
        matches!(self.whole, [b'0', _, ..])
    }

    fn digits(&self) -> impl DoubleEndedIterator<Item = u8> {
        self.whole.iter().chain(self.fraction).map(|digit| digit - b'0')
    }

    /// Counts the digits up to the last one that is not zero.
    fn length(&self) -> usize {
        self.whole.len() + self.fraction.len() - self.digits().rev().take_while(|digit| *digit == 0).count()
    }

    /// Returns the digits without the zeros at both ends.
    pub(crate) fn significant(&self) -> impl Iterator<Item = u8> {
        self.digits().take(self.length()).skip_while(|digit| *digit == 0)
    }

    /// Writes bytes that are the same for `1.50` and `15e-1`.
    pub(crate) fn write_canonical(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend(self.significant());
        if out.len() > start {
            let last_place = self.exponent + self.whole.len() as i64 - self.length() as i64;
            out.extend(last_place.to_le_bytes());
            out.push(self.is_negative.into());
        }
    }

    /// Returns how many of `scale` places after the point the number leaves unused, or `None` if it needs more.
    pub(crate) fn spare_places(&self, scale: i32) -> Option<u32> {
        match self.length() {
            0 => Some(0),
            length => (i64::from(scale) + self.exponent + self.whole.len() as i64 - length as i64).try_into().ok(),
        }
    }

    /// Returns the number times 10 to the power of `scale`, if that is a whole number of up to 38 digits.
    pub(crate) fn scaled(&self, scale: i32) -> Option<i128> {
        let append = |sum: i128, digit| (sum < const { 10_i128.pow(37) }).then(|| sum * 10 + i128::from(digit));
        let zeros = std::iter::repeat_n(0, self.spare_places(scale)? as usize);
        let value = self.significant().chain(zeros).try_fold(0, append)?;
        Some(if self.is_negative { -value } else { value })
    }

    /// Like [`Number::scaled`], but rounds a half away from zero, as databases do.
    pub(crate) fn rounded(&self, scale: i32) -> Option<i128> {
        if self.spare_places(scale).is_some() {
            return self.scaled(scale);
        }
        // A negative count means that even the first digit is too small to be rounded up.
        let Ok(kept) = usize::try_from(self.whole.len() as i64 + self.exponent + i64::from(scale)) else {
            return Some(0);
        };

        let append = |sum: i128, digit: u8| sum.checked_mul(10)?.checked_add(digit.into());
        let rounds_up = self.digits().nth(kept)? >= 5;
        let value = self.digits().take(kept).try_fold(0, append)?.checked_add(rounds_up.into())?;
        Some(if self.is_negative { -value } else { value })
    }
}

/// Prints `units` with `scale` of its digits after the point.
pub(crate) struct Scaled {
    pub(crate) units: i128,
    pub(crate) scale: usize,
}

impl fmt::Display for Scaled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { units, scale } = *self;
        if scale == 0 {
            return write!(f, "{units}");
        }

        let sign = if units < 0 { "-" } else { "" };
        let one = 10_u128.pow(scale as u32);
        write!(f, "{sign}{}.{:0scale$}", units.unsigned_abs() / one, units.unsigned_abs() % one)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_scaled_exactly_or_not_at_all() {
        let cents = |text| Number::parse(text)?.scaled(2);
        assert_eq!(["-12.500", "1e3", ".05", "0.000", "120e-3"].map(cents), [-1_250, 100_000, 5, 0, 12].map(Some));
        assert_eq!(["1.005", "1e37", "", "-", "1,5", "1e", "NaN"].map(cents), [None; 7]);
    }
}
