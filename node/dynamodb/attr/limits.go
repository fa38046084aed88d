package attr

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

const (
	// MaxItemBytes is the maximum size of an item, as computed by [Item.Size].
	MaxItemBytes = 400 << 10
	// MaxSubstitutionBytes is the maximum total size of a request's expression placeholders (such
	// as #name and :value) and their definitions.
	MaxSubstitutionBytes = 2 << 20
	// MaxDepth is the maximum nesting level of a value. A top-level attribute is at level 1.
	MaxDepth = 32
	// ContainerOverheadBytes is the size of an empty list or map.
	ContainerOverheadBytes = 3

	elementOverheadBytes = 1 // overhead of each element of a list or map
	maxNameBytes         = 64<<10 - 1
)

var (
	// ErrTooLarge reports an item or a value that exceeds MaxItemBytes.
	ErrTooLarge = ItemTooLarge.Errorf("the limit is 400 KB")
	// ErrSubstitutionsTooLarge reports placeholders that exceed MaxSubstitutionBytes.
	ErrSubstitutionsTooLarge = errors.New("expression attribute names and values exceed the limit of 2 MB")

	errTooDeep           = TooDeep.Errorf("the nesting limit is %d levels", MaxDepth)
	errNotExactlyOneType = errors.New("an attribute value must have exactly one data type")
)

// Size returns the bytes that the item's names and values count toward limits and consumed
// capacity. The item's JSON encoding is longer.
func (item Item) Size() int {
	size := 0
	for name, v := range item {
		size += len(name) + v.Size()
	}
	return size
}

// Size returns the bytes that v adds to an item, excluding the attribute name.
func (v Value) Size() int {
	size := 0
	switch v.Type {
	case String, Number, Binary:
		size = textSize(v.Type, v.Text)
	case Bool, Null:
		size = 1
	case Map:
		size = ContainerOverheadBytes
		for _, entry := range v.Map() {
			size += elementOverheadBytes + len(entry.Name) + entry.Value.Size()
		}
	case List:
		size = ContainerOverheadBytes
		for _, element := range v.List() {
			size += elementOverheadBytes + element.Size()
		}
	default:
		for _, text := range v.Set() {
			size += textSize(v.Type.SetElementType(), text)
		}
	}
	return size
}

// textSize returns the size of a string, number or binary value, as DynamoDB counts it. A number
// takes one byte, and another for each pair of significant digits.
func textSize(t Type, text string) int {
	if t != Number {
		return len(text)
	}
	significant := strings.Trim(text, "-0.")
	digits := len(significant) - strings.Count(significant, ".")
	return 1 + (digits+1)/2
}

// Validate checks the item's size, nesting depth and attribute names. Items returned by
// [ParseItem] are already valid.
func (item Item) Validate() error {
	for name, v := range item {
		if err := validateEntry(name, v, 1); err != nil {
			return err
		}
	}
	if item.Size() > MaxItemBytes {
		return ErrTooLarge
	}
	return nil
}

// ValidateName checks that an attribute name or map key is UTF-8 text of 1 to 65,535 bytes.
func ValidateName(name string) error {
	if name == "" || len(name) > maxNameBytes {
		return fmt.Errorf("an attribute name must have 1 to %d bytes, got %d", maxNameBytes, len(name))
	}
	if !utf8.ValidString(name) {
		return fmt.Errorf("attribute name %.60q is not valid UTF-8", name)
	}
	return nil
}

func validateEntry(name string, v Value, level int) error {
	if err := ValidateName(name); err != nil {
		return err
	}
	return v.validate(level)
}

func (v Value) validate(level int) error {
	if level > MaxDepth {
		return errTooDeep
	}
	if v.IsMissing() {
		return errNotExactlyOneType
	}
	for _, element := range v.List() {
		if err := element.validate(level + 1); err != nil {
			return err
		}
	}
	for _, entry := range v.Map() {
		if err := validateEntry(entry.Name, entry.Value, level+1); err != nil {
			return err
		}
	}
	return nil
}
