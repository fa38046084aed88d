package dynamodb

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

var attributeValueType = reflect.TypeFor[attr.Value]()

// checkFields enforces the "check" tags of all structs within v. A tag is a comma-separated list of
// these constraints. If a field has its zero value, only "required" is checked.
//
//	required      the field is not zero
//	min=N, max=N  bounds on a number, or on the length of a string, slice or map
//	enum=A|B      the allowed values
//	name          the field is a valid table or index name
//	arn           the field is an Amazon Resource Name
func checkFields(v reflect.Value) error {
	switch v = reflect.Indirect(v); v.Kind() {
	case reflect.Slice, reflect.Map:
		if v.Len() == 0 || v.Type().Elem() == attributeValueType { // package attr validates its values
			return nil
		}
		for _, element := range v.Seq2() {
			if err := checkFields(element); err != nil {
				return err
			}
		}
	case reflect.Struct:
		for i, field := range parametersOf(v.Type()) {
			value := v.Field(i)
			for _, constraint := range field.constraints {
				if err := checkConstraint(constraint, value); err != nil {
					return fmt.Errorf("%s %w", field.name, err)
				}
			}
			if err := checkFields(value); err != nil {
				return err
			}
		}
	}
	return nil
}

// parameter is a struct field with its parsed tags.
type parameter struct {
	name        string
	constraints []string
}

var parametersByType sync.Map

// parametersOf describes each field of a struct type.
func parametersOf(t reflect.Type) []parameter {
	if cached, ok := parametersByType.Load(t); ok {
		return cached.([]parameter)
	}
	parameters := make([]parameter, t.NumField())
	for i := range parameters {
		field := t.Field(i)
		parameters[i] = parameter{parameterName(field), strings.Split(field.Tag.Get("check"), ",")}
	}
	parametersByType.Store(t, parameters)
	return parameters
}

func parameterName(field reflect.StructField) string {
	if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" {
		return name
	}
	return field.Name
}

func checkConstraint(constraint string, v reflect.Value) error {
	if constraint == "" || v.IsZero() {
		if constraint == "required" {
			return errors.New("is required")
		}
		return nil
	}
	v = reflect.Indirect(v)
	switch kind, argument, _ := strings.Cut(constraint, "="); kind {
	case "enum":
		if allowed := strings.Split(argument, "|"); !slices.Contains(allowed, v.String()) {
			return fmt.Errorf("must be one of %v, got %.100q", allowed, v.String())
		}
	case "name":
		return checkName(v.String())
	case "arn":
		if !strings.HasPrefix(v.String(), "arn:") {
			return errors.New("must be the ARN of a table")
		}
	case "min", "max":
		bound, err := strconv.ParseInt(argument, 10, 64)
		if what, n := valueOrLength(v); kind == "min" && n < bound || kind == "max" && n > bound {
			return fmt.Errorf("has the %s %d (%simum %d)", what, n, kind, bound)
		}
		return err
	}
	return nil
}

func valueOrLength(v reflect.Value) (what string, n int64) {
	switch {
	case v.CanInt():
		return "value", v.Int()
	case v.Kind() == reflect.String:
		return "length", int64(utf8.RuneCountInString(v.String()))
	}
	return "length", int64(v.Len())
}

// checkName validates the name of a table or index.
func checkName(name string) error {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-"
	if len(name) < 3 || len(name) > 255 || strings.TrimLeft(name, allowed) != "" {
		return fmt.Errorf("must consist of 3 to 255 of the characters a-z, A-Z, 0-9, '_', '.' and '-', got %.300q", name)
	}
	return nil
}

// exactlyOne reports whether exactly one of its arguments is true.
func exactlyOne(present ...bool) bool {
	i := slices.Index(present, true)
	return i >= 0 && !slices.Contains(present[i+1:], true)
}
