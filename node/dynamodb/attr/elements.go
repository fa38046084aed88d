package attr

import "bytes"

// containerSyntax describes the JSON of a list, a set or a map.
type containerSyntax struct {
	opening, closing string
	minElementBytes  int
}

var (
	listSyntax = containerSyntax{"[", "]", len(`{"S":""}`)}
	setSyntax  = containerSyntax{"[", "]", len(`""`)}
	mapSyntax  = containerSyntax{"{", "}", len(`"a":{"S":""}`)}
)

// maxUncountedElements is the size of the largest container that is decoded in one pass.
const maxUncountedElements = 32

// readElements calls read for each element of a container, and allocates the result once. It keeps
// the first elements on the stack, and counts the others before it reads them.
func readElements[E any](d *decoder, syntax containerSyntax, read func() E) []E {
	if !d.beginElements(syntax.opening, syntax.closing) {
		return nil
	}
	first := make([]E, 0, maxUncountedElements)
	more := true
	for ; more && len(first) < cap(first); more = d.nextElement(syntax.closing) {
		first = append(first, read())
	}
	count := len(first)
	if more {
		count += d.countRemaining(syntax)
	}
	elements := append(make([]E, 0, count), first...)
	for ; more; more = d.nextElement(syntax.closing) {
		elements = append(elements, read())
	}
	return elements
}

// countRemaining counts the elements from the current offset to the end of the enclosing container,
// without consuming them. It stops at an element that is too short to be valid, or that cannot fit
// in the size budget. Each element has a size of at least one, except for a set's empty string.
func (d *decoder) countRemaining(syntax containerSyntax) int {
	count := 1
	depth := 0
	start := d.offset
	for i := start; i < len(d.data) && depth >= 0; i++ {
		switch d.data[i] {
		case '"':
			i = closingQuote(d.data, i)
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		case ',':
			if depth > 0 {
				continue
			}
			if i-start < syntax.minElementBytes || count > d.remainingBytes+1 {
				return count
			}
			count++
			start = i + 1
		}
	}
	return count
}

// closingQuote returns the index of the quote that ends the string that opens at data[i], or
// len(data) if there is none.
func closingQuote(data []byte, i int) int {
	for {
		length := bytes.IndexByte(data[i+1:], '"')
		if length < 0 {
			return len(data)
		}
		i += 1 + length
		backslashes := 0
		for data[i-1-backslashes] == '\\' {
			backslashes++
		}
		if backslashes%2 == 0 {
			return i
		}
	}
}
