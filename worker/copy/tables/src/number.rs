//! Reads decimal numbers without rounding them.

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
