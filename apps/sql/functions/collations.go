package functions

import "strings"

// The names of the collations.
const (
	collationNumeric     = "numeric"
	collationTimestamptz = "timestamptz"
)

func compareNumeric(a, b []byte) int {
	if wholeNumber(a) && wholeNumber(b) {
		if len(a) != len(b) {
			return len(a) - len(b)
		}
		return strings.Compare(string(a), string(b))
	}
	x, errX := parseDecimal(string(a))
	y, errY := parseDecimal(string(b))
	if errX != nil || errY != nil { // a collation must order all texts
		return order(errX != nil, errY != nil, strings.Compare(string(a), string(b)))
	}
	return x.cmp(y)
}

// wholeNumber reports whether a text has nothing but digits, and no leading zero.
func wholeNumber(text []byte) bool {
	for _, c := range text {
		if c < '0' || c > '9' {
			return false
		}
	}
	return len(text) > 0 && (text[0] != '0' || len(text) == 1)
}

// order puts texts that cannot be parsed after the others.
func order(badA, badB bool, otherwise int) int {
	switch {
	case badA == badB:
		return otherwise
	case badA:
		return 1
	}
	return -1
}

func compareTimes(a, b []byte) int {
	if len(a) == len(b) && string(a[max(0, len(a)-3):]) == "+00" && string(b[max(0, len(b)-3):]) == "+00" {
		return strings.Compare(string(a), string(b))
	}
	x, errX := ParseTime(string(a))
	y, errY := ParseTime(string(b))
	if errX != nil || errY != nil {
		return order(errX != nil, errY != nil, strings.Compare(string(a), string(b)))
	}
	return x.Compare(y)
}
