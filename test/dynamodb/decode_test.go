//go:build unix

package dynamodb

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strconv"

	"github.com/aws/aws-sdk-go-v2/feature/dynamodb/attributevalue"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"go.yaml.in/yaml/v3"
)

type item = map[string]types.AttributeValue

func parseFields(text string) (*yaml.Node, error) {
	var document yaml.Node
	if err := yaml.Unmarshal([]byte("{"+text+"}"), &document); err != nil {
		return nil, err
	}
	return document.Content[0], nil
}

// mappingEntries iterates over a YAML mapping.
func mappingEntries(n *yaml.Node) iter.Seq2[string, *yaml.Node] {
	return func(yield func(string, *yaml.Node) bool) {
		for pair := range slices.Chunk(n.Content, 2) {
			if !yield(pair[0].Value, pair[1]) {
				return
			}
		}
	}
}

// decode stores YAML in a value of an SDK type. A null (~) omits a parameter.
func (s *script) decode(n *yaml.Node, v reflect.Value) (err error) {
	v.SetZero()
	switch {
	case v.Type() == reflect.TypeFor[types.AttributeValue]():
		v.Set(reflect.ValueOf(attributeValue(n)))
	case n.Tag == "!!null":
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		return s.decode(n, v.Elem())
	case n.Kind == yaml.ScalarNode:
		return n.Decode(v.Addr().Interface())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), len(n.Content), len(n.Content)))
		for i, element := range n.Content {
			err = errors.Join(err, s.decode(element, v.Index(i)))
		}
	case v.Kind() == reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		for name, value := range mappingEntries(n) {
			element := reflect.New(v.Type().Elem()).Elem()
			err = errors.Join(err, s.decode(value, element))
			v.SetMapIndex(reflect.ValueOf(name), element)
		}
	default:
		return s.decodeStruct(n, v)
	}
	return err
}

// abbreviations are the short names that scripts can use for parameters.
var abbreviations = map[string]string{
	"Names": "ExpressionAttributeNames", "Values": "ExpressionAttributeValues",
	"Op": "ComparisonOperator", "Args": "AttributeValueList",
}

func (s *script) decodeStruct(n *yaml.Node, v reflect.Value) error {
	if table := v.FieldByName("TableName"); table.IsValid() {
		table.Set(reflect.ValueOf(new(s.table)))
	}
	for name, value := range mappingEntries(n) {
		field := v.FieldByName(cmp.Or(abbreviations[name], name))
		if !field.IsValid() {
			return fmt.Errorf("%v has no field %s", v.Type(), name)
		}
		if err := s.decode(value, field); err != nil {
			return err
		}
	}
	return nil
}

// attributeValue converts YAML to the corresponding DynamoDB type. The tags !N, !B, !SS, !NS and !BS
// select a type explicitly.
func attributeValue(n *yaml.Node) types.AttributeValue {
	text := func(n *yaml.Node) string { return n.Value }
	switch n.Tag {
	case "!!int", "!!float", "!N":
		return &types.AttributeValueMemberN{Value: n.Value}
	case "!!bool":
		return &types.AttributeValueMemberBOOL{Value: n.Value == "true"}
	case "!!null":
		return &types.AttributeValueMemberNULL{Value: true}
	case "!B":
		return &types.AttributeValueMemberB{Value: latin1(n)}
	case "!SS":
		return &types.AttributeValueMemberSS{Value: mapSlice(n.Content, text)}
	case "!NS":
		return &types.AttributeValueMemberNS{Value: mapSlice(n.Content, text)}
	case "!BS":
		return &types.AttributeValueMemberBS{Value: mapSlice(n.Content, latin1)}
	case "!!seq":
		return &types.AttributeValueMemberL{Value: mapSlice(n.Content, attributeValue)}
	case "!!map":
		m := item{}
		for name, value := range mappingEntries(n) {
			m[name] = attributeValue(value)
		}
		return &types.AttributeValueMemberM{Value: m}
	}
	return &types.AttributeValueMemberS{Value: n.Value}
}

// latin1 returns one byte for each character, so that "\xff" is the byte 255.
func latin1(n *yaml.Node) []byte {
	return mapSlice([]rune(n.Value), func(r rune) byte { return byte(r) })
}

func mapSlice[From, To any](in []From, f func(From) To) []To {
	out := make([]To, len(in))
	for i, v := range in {
		out[i] = f(v)
	}
	return out
}

func stringAttr(s string) types.AttributeValue { return &types.AttributeValueMemberS{Value: s} }

func numberAttr(n int) types.AttributeValue {
	return &types.AttributeValueMemberN{Value: strconv.Itoa(n)}
}

// intValue returns the value of an integer attribute, 0 if it is absent, or -1 if it is not an
// integer.
func intValue(v types.AttributeValue) (n int) {
	if attributevalue.Unmarshal(v, &n) != nil {
		return -1
	}
	return n
}
