//! Finds the numbers of a JSON text that would lose digits in a document.
//!
//! Valkey keeps the text of each number, but a document has only 64-bit integers and doubles. A number keeps its meaning if it
//! is such an integer, or what a program prints for a double: the shortest text, or one that is rounded to up to 17 digits.

use crate::{
    budget::{Budget, PARSED_BYTES_PER_STEP},
    error::Error,
    number::{self, DOUBLE_STEPS, Number},
    string,
};

/// So many digits tell all doubles apart.
const DOUBLE_DIGITS: usize = 17;

/// Calls `take` with each number of `text` that would lose digits, until that fails.
pub async fn for_long_numbers(
    mut text: &[u8],
    budget: &mut Budget<'_>,
    mut take: impl FnMut(&[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut is_in_string = false;
    while let Some(&byte) = text.first() {
        let len = match byte {
            b'"' => {
                is_in_string = !is_in_string;
                1
            }
            b'\\' => text.len().min(2),
            _ if is_in_string => string::plain_len(text).max(1),
            _ => match number::scan(text) {
                Some(found) if found.is_as_printed => found.text.len(),
                Some(found) => {
                    budget.spend(2 * DOUBLE_STEPS).await?;
                    if !keeps_its_digits(found.text) {
                        take(found.text)?;
                    }
                    found.text.len()
                }
                None => 1,
            },
        };
        text = &text[len..];
        budget.spend(len.div_ceil(PARSED_BYTES_PER_STEP)).await?;
    }
    Ok(())
}

fn keeps_its_digits(text: &[u8]) -> bool {
    let Some(number) = Number::parse(text) else { return false };
    let Number::Double(double) = number else { return true };
    let digits = significant_digits(text);
    if number.with_text(significant_digits) == digits {
        return true;
    }
    // The last digits of an integer count even if they are zeros.
    let is_integer = !text.iter().any(|byte| matches!(byte, b'.' | b'e' | b'E'));
    !is_integer
        && (1..=DOUBLE_DIGITS).contains(&digits.len())
        && significant_digits(format!("{double:.*e}", digits.len() - 1).as_bytes()) == digits
}

/// The digits before the exponent, without leading and trailing zeros.
fn significant_digits(text: &[u8]) -> Vec<u8> {
    let mantissa = text.iter().copied().take_while(|byte| !matches!(byte, b'e' | b'E'));
    let mut digits: Vec<u8> =
        mantissa.filter(u8::is_ascii_digit).skip_while(|digit| *digit == b'0').collect();
    while digits.pop_if(|digit| *digit == b'0').is_some() {}
    digits
}
