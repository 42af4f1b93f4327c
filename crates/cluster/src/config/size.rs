//! Parses sizes as Redis, Kubernetes and people write them: `64mb`, `1Gi`, `1.5 GB`.

/// Most digits after the point. More could not change a size of terabytes by a whole byte.
const DECIMALS_MAX: usize = 13;

/// Returns the bytes, rounded down; `None` if the text is no size, or the size exceeds 64 bits.
///
/// As in Redis, `k` is 1000 and `kb` is 1024, and case does not matter. `ki` and `kib` are 1024 too.
pub fn parse(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.bytes().take_while(|b| b.is_ascii_digit() || *b == b'.').count());
    let factor = factor(&unit.trim_start().to_ascii_lowercase())?;
    let Some((whole, decimals)) = number.split_once('.') else {
        return number.parse::<u64>().ok()?.checked_mul(factor);
    };
    if factor == 1 || decimals.len() > DECIMALS_MAX {
        return None;
    }
    let part =
        u128::from(decimals.parse::<u64>().ok()?) * u128::from(factor) / 10_u128.pow(decimals.len() as u32);
    let bytes = whole.parse::<u64>().ok()?.checked_mul(factor)?.checked_add(u64::try_from(part).ok()?)?;
    // A tiny size must not become 0, which means "no limit".
    (bytes != 0 || decimals.bytes().all(|digit| digit == b'0')).then_some(bytes)
}

fn factor(unit: &str) -> Option<u64> {
    if matches!(unit, "" | "b") {
        return Some(1);
    }
    let (prefix, rest) = unit.split_at_checked(1)?;
    let power = "kmgt".find(prefix)? as u32 + 1;
    match rest {
        "" => Some(1000_u64.pow(power)),
        "b" | "i" | "ib" => Some(1024_u64.pow(power)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_fractions_and_binary_prefixes_are_understood() {
        for (text, bytes) in [
            ("1 GB", 1 << 30),
            ("1.5gb", 3 << 29),
            ("1Gi", 1 << 30),
            ("512 MiB", 512 << 20),
            ("0.25g", 250_000_000),
            ("1.05k", 1050),
            ("2T", 2_000_000_000_000),
            ("0.0gb", 0),
        ] {
            assert_eq!(parse(text), Some(bytes), "{text}");
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for text in
            ["", "gb", "1.5", "1.5b", "1.gb", ".5gb", "1.2.3gb", "1,5gb", "-1gb", "1 g b", "1é", "1pb"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
        assert_eq!(["0.0001k", "16777216tb", "1.00000000000001gb"].map(parse), [None; 3]);
    }
}
