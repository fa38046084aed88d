//go:build unix

package dynamodb

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"go.yaml.in/yaml/v3"
)

// match compares a value of an SDK type with YAML. It ignores struct fields that want omits, but
// items, maps and lists must be complete. A null (~) matches only an absent value, and "present"
// matches any other. A list can have the tag !unordered, and a string the tag !contains.
func match(want *yaml.Node, got reflect.Value) error {
	if !got.IsValid() {
		return errors.New("no such field or key")
	}
	if want.Tag == "!!null" || want.Value == "present" {
		return errIfUnequal("absent", got.IsZero(), want.Tag == "!!null")
	}
	if slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Map, reflect.Slice}, got.Kind()) && got.IsNil() {
		return errors.New("absent")
	}
	if it, ok := got.Interface().(item); ok {
		return errIfUnequal("item", formatAttr(&types.AttributeValueMemberM{Value: it}),
			formatAttr(attributeValue(want)))
	}
	switch got.Kind() {
	case reflect.Pointer:
		return match(want, got.Elem())
	case reflect.Struct, reflect.Map:
		return matchMapping(want, got)
	case reflect.Slice:
		return matchList(want, got)
	}
	if want.Tag == "!contains" && strings.Contains(got.String(), want.Value) {
		return nil
	}
	return errIfUnequal("value", fmt.Sprint(got), want.Value)
}

func matchMapping(want *yaml.Node, got reflect.Value) error {
	errs, field := []error{errIfUnequal("YAML type", want.Tag, "!!map")}, got.FieldByName
	if got.Kind() == reflect.Map {
		errs = append(errs, errIfUnequal("length", got.Len(), len(want.Content)/2))
		field = func(name string) reflect.Value { return got.MapIndex(reflect.ValueOf(name)) }
	}
	for name, value := range mappingEntries(want) {
		if err := match(value, field(name)); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

func matchList(want *yaml.Node, got reflect.Value) error {
	if err := errIfUnequal("length", got.Len(), len(want.Content)); err != nil {
		return err
	}
	unmatched := slices.Clone(want.Content)
	for i, element := range got.Seq2() {
		next := 0
		if want.Tag == "!unordered" {
			next = max(0, slices.IndexFunc(unmatched, func(n *yaml.Node) bool { return match(n, element) == nil }))
		}
		if err := match(unmatched[next], element); err != nil {
			return fmt.Errorf("element %v: %w", i, err)
		}
		unmatched = slices.Delete(unmatched, next, next+1)
	}
	return nil
}

func errIfUnequal[T comparable](what string, got, want T) error {
	if got != want {
		return fmt.Errorf("%s: got %v, want %v", what, got, want)
	}
	return nil
}

// formatAttr returns a text that identifies a value regardless of the order of its set elements.
func formatAttr(v types.AttributeValue) string {
	member := reflect.ValueOf(v).Elem()
	kind, value := strings.TrimPrefix(member.Type().Name(), "AttributeValueMember"), member.FieldByName("Value")
	var parts []string
	switch v := v.(type) {
	case *types.AttributeValueMemberL:
		return fmt.Sprint(kind, mapSlice(v.Value, formatAttr))
	case *types.AttributeValueMemberM:
		for name, element := range v.Value {
			parts = append(parts, name+":"+formatAttr(element))
		}
	case *types.AttributeValueMemberSS, *types.AttributeValueMemberNS, *types.AttributeValueMemberBS:
		for _, element := range value.Seq2() {
			parts = append(parts, fmt.Sprintf("%q", element))
		}
	default:
		return fmt.Sprintf("%s(%v)", kind, value)
	}
	slices.Sort(parts)
	return fmt.Sprint(kind, parts)
}

// TestCheckResult checks that scripts detect wrong results.
func TestCheckResult(t *testing.T) {
	out := &dynamodb.QueryOutput{Count: 2, Items: []item{{"a": numberAttr(1)}, {"a": numberAttr(2)}}}
	must(t, checkResult(out, nil, "Count: 2, Items: !unordered [{a: 2}, {a: 1}], LastEvaluatedKey: ~"))
	for _, want := range []string{
		"invalid", "Count: 1", "Unknown: 2", "Items: ~", "Items: [{a: 1}]", "Items: [{a: 2}, {a: 1}]",
		"Items: [{a: '1'}, {a: 2}]", "Items: [{}, {}]", "Items: !unordered [{a: 1}, {a: 1}]",
		"LastEvaluatedKey: {}", "LastEvaluatedKey: present",
	} {
		if checkResult(out, nil, want) == nil {
			t.Errorf("the output matches %s", want)
		}
	}
}
