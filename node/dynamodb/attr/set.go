package attr

import (
	"slices"
)

var errDuplicateElement = InvalidParameter.Errorf("a set must not contain duplicates")

// newSet validates and sorts elements, and takes ownership of the slice.
func newSet(t Type, elements []string) (Value, error) {
	if len(elements) == 0 {
		return Value{}, InvalidParameter.Errorf("a set of type %s must not be empty", t)
	}
	slices.SortFunc(elements, t.SetElementType().compare)
	if len(slices.Compact(elements)) != len(elements) {
		return Value{}, errDuplicateElement
	}
	return Value{Type: t, elements: elements}, nil
}

// HasElement reports whether v is a set that contains element. It takes logarithmic time.
func (v Value) HasElement(element Value) bool {
	if v.Type.SetElementType() != element.Type {
		return false
	}
	_, found := slices.BinarySearchFunc(v.Set(), element.Text, element.Type.compare)
	return found
}

// Union returns the elements that are in a or b, which must be sets of the same type.
func Union(a, b Value) Value {
	elementType := a.Type.SetElementType()
	merged := make([]string, 0, len(a.Set())+len(b.Set()))
	left, right := a.Set(), b.Set()
	for len(left) > 0 && len(right) > 0 {
		switch order := elementType.compare(left[0], right[0]); {
		case order < 0:
			merged, left = append(merged, left[0]), left[1:]
		case order > 0:
			merged, right = append(merged, right[0]), right[1:]
		default:
			right = right[1:]
		}
	}
	return Value{Type: a.Type, elements: append(append(merged, left...), right...)}
}

// Difference returns the elements of the set a that are not in the set b. Sets cannot be empty, so
// the result is the zero Value (a missing attribute) if no element remains.
func Difference(a, b Value) Value {
	remaining := slices.DeleteFunc(slices.Clone(a.Set()), func(text string) bool {
		return b.HasElement(Value{Type: a.Type.SetElementType(), Text: text})
	})
	if len(remaining) == 0 {
		return Value{}
	}
	return Value{Type: a.Type, elements: remaining}
}

// SetOf returns the set of the distinct elements. There must be at least one element, and all must
// have the same type: String, Number or Binary.
func SetOf(elements []Value) Value {
	texts := make([]string, len(elements))
	for i, element := range elements {
		texts[i] = element.Text
	}
	elementType := elements[0].Type
	slices.SortFunc(texts, elementType.compare)
	return Value{Type: elementType + "S", elements: slices.Compact(texts)}
}
