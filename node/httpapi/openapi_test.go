package httpapi

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// at returns the value at a path of object keys, following references, or nil if there is none.
func at(v any, path ...string) any {
	o, _ := v.(object)
	if ref, ok := o["$ref"].(string); ok {
		return at(must(openAPIDocument()), append(strings.Split(ref, "/")[1:], path...)...)
	}
	if len(path) == 0 {
		return v
	}
	return at(o[path[0]], path[1:]...)
}

func listAt(v any, path ...string) []any {
	list, _ := at(v, path...).([]any)
	return list
}

func documented(rt *route) (path, operation any) {
	path = at(must(openAPIDocument()), "paths", strings.Join(rt.segments, "/"))
	return path, at(path, strings.ToLower(rt.method))
}

func TestOpenAPIMatchesRoutes(t *testing.T) {
	for path, item := range at(must(openAPIDocument()), "paths").(object) {
		for method := range item.(object) {
			pattern := strings.ToUpper(method) + " " + path
			if method != "parameters" &&
				!slices.ContainsFunc(routes, func(rt *route) bool { return rt.pattern == pattern }) {
				t.Errorf("%s is documented but has no handler", pattern)
			}
		}
	}
	for _, rt := range routes {
		path, operation := documented(rt)
		if at(operation, "x-permissions") == nil {
			t.Errorf("%s or its permissions are not documented", rt.pattern)
		}
		var got, want []string
		for _, p := range slices.Concat(listAt(path, "parameters"), listAt(operation, "parameters")) {
			got = append(got, fmt.Sprint(at(p, "in"), ":", at(p, "name")))
		}
		if at(operation, "requestBody") != nil {
			got = append(got, "body")
		}
		for _, name := range rt.accepts {
			if slices.Contains(optionHeaders, name) {
				name = "header:" + name
			} else if name != "body" {
				name = "query:" + name
			}
			want = append(want, name)
		}
		for _, s := range rt.segments {
			if strings.HasPrefix(s, "{") {
				want = append(want, "path:"+strings.Trim(s, "{}"))
			}
		}
		slices.Sort(got)
		if slices.Sort(want); !slices.Equal(got, want) {
			t.Errorf("%s\ndocuments %v\naccepts   %v", rt.pattern, got, want)
		}
	}
}

// checkExchange validates a response, and the body of a successful request, against the OpenAPI
// document.
func checkExchange(r response, requestBody string) error {
	if r.Header.Get("Cache-Control") != "no-store" || r.Header.Get("X-Content-Type-Options") != "nosniff" {
		return errors.New("the security headers are missing")
	}
	rt := findRoute(r.Request.Method, splitPath(r.Request.URL))
	if rt == nil {
		return nil
	}
	_, operation := documented(rt)
	spec := at(operation, "responses", strconv.Itoa(r.StatusCode))
	if r.StatusCode >= http.StatusBadRequest {
		spec = at(operation, "responses", "default")
	} else if s := at(operation, "requestBody", "content", "application/json", "schema"); s != nil && requestBody != "" {
		if err := checkJSON(s, requestBody); err != nil {
			return fmt.Errorf("request: %w", err)
		}
	}
	for name := range r.Header {
		if strings.HasPrefix(name, "Starling-") && at(spec, "headers", name) == nil {
			return fmt.Errorf("undocumented header %s", name)
		}
	}
	contentType := r.Header.Get("Content-Type")
	switch schema := at(spec, "content", contentType, "schema"); {
	case spec == nil, schema == nil && (contentType != "" || at(spec, "content") != nil):
		return fmt.Errorf("undocumented status or content type %q", contentType)
	case strings.HasSuffix(contentType, "json") && r.Request.Method != http.MethodHead:
		return checkJSON(schema, r.body)
	}
	return nil
}

func checkJSON(schema any, text string) error {
	var v any
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		return err
	}
	return checkSchema(schema, v, "$")
}

// checkSchema is stricter than JSON Schema, in that it rejects undocumented fields.
func checkSchema(schema, v any, where string) (err error) {
	if schema == nil {
		return fmt.Errorf("%s is undocumented", where)
	} else if at(schema, "type") == nil {
		return nil
	}
	kind := "null"
	switch v := v.(type) {
	case string:
		kind = "string"
	case bool:
		kind = "boolean"
	case float64:
		kind = "integer"
		if at(schema, "type") == "number" {
			kind = "number"
		}
	case []any:
		kind = "array"
		for _, element := range v {
			err = errors.Join(err, checkSchema(at(schema, "items"), element, where+"[]"))
		}
	case object:
		kind = "object"
		for name, value := range v {
			field := at(schema, "properties", name)
			if field == nil {
				field = at(schema, "additionalProperties")
			}
			err = errors.Join(err, checkSchema(field, value, where+"."+name))
		}
		for _, name := range listAt(schema, "required") {
			err = errors.Join(err, require(v[name.(string)] != nil, fmt.Sprint(where, " lacks ", name)))
		}
	}
	if enum := listAt(schema, "enum"); kind != at(schema, "type") || enum != nil && !slices.Contains(enum, v) {
		return fmt.Errorf("%s has the unexpected value %v", where, v)
	}
	return err
}

func TestCheckSchema(t *testing.T) {
	schema := object{"$ref": "#/components/schemas/Item"}
	for text, valid := range map[string]bool{
		`{"versions":[{"version":"v","time":"t"}]}`: true,
		`{"versions":[{"version":"v"}]}`:            false,
		`{"versions":[{"version":1,"time":"t"}]}`:   false,
		`{"versions":[],"other":1}`:                 false,
		`{"versions":null}`:                         false,
	} {
		if err := checkJSON(schema, text); (err == nil) != valid {
			t.Errorf("%s: error %v, want valid = %v", text, err, valid)
		}
	}
}
