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

// jsonAt returns the value at a path of object keys, following references, or nil if there is none.
func jsonAt(v any, path ...string) any {
	o, _ := v.(jsonObject)
	if ref, ok := o["$ref"].(string); ok {
		return jsonAt(must(openAPIDocument()), append(strings.Split(ref, "/")[1:], path...)...)
	}
	if len(path) == 0 {
		return v
	}
	return jsonAt(o[path[0]], path[1:]...)
}

func jsonListAt(v any, path ...string) []any {
	list, _ := jsonAt(v, path...).([]any)
	return list
}

func routeSpec(rt *route) (path, operation any) {
	path = jsonAt(must(openAPIDocument()), "paths", strings.Join(rt.segments, "/"))
	return path, jsonAt(path, strings.ToLower(rt.method))
}

func TestOpenAPIMatchesRoutes(t *testing.T) {
	for path, item := range jsonAt(must(openAPIDocument()), "paths").(jsonObject) {
		for method := range item.(jsonObject) {
			pattern := strings.ToUpper(method) + " " + path
			if method != "parameters" && jsonAt(item, method, "x-post-form") == nil &&
				!slices.ContainsFunc(routes, func(rt *route) bool { return rt.pattern == pattern }) {
				t.Errorf("%s is documented but has no handler", pattern)
			}
		}
	}
	for _, rt := range routes {
		path, operation := routeSpec(rt)
		if jsonAt(operation, "x-permissions") == nil {
			t.Errorf("%s or its permissions are not documented", rt.pattern)
		}
		isDocumented := jsonAt(path, "post", "x-post-form") != nil ||
			strings.Contains(fmt.Sprint(jsonAt(path, "post", "description")), "method="+rt.method)
		if (rt.method == http.MethodPut || rt.method == http.MethodDelete) && isDocumented != rt.hasPostForm {
			t.Errorf("%s: a POST form is documented: %t, accepted: %t", rt.pattern, isDocumented, rt.hasPostForm)
		}
		var got, want []string
		for _, p := range slices.Concat(jsonListAt(path, "parameters"), jsonListAt(operation, "parameters")) {
			got = append(got, fmt.Sprint(jsonAt(p, "in"), ":", jsonAt(p, "name")))
		}
		if jsonAt(operation, "requestBody") != nil {
			got = append(got, "body")
		}
		for _, name := range rt.allowedParams {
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

// checkAgainstOpenAPI validates a response, and the body of a successful request, against the OpenAPI
// document.
func checkAgainstOpenAPI(r response, requestBody string) error {
	if r.Header.Get("Cache-Control") != "no-store" || r.Header.Get("X-Content-Type-Options") != "nosniff" {
		return errors.New("the security headers are missing")
	}
	rt, _ := routeOf(r.Request, splitPath(r.Request.URL))
	if rt == nil {
		return nil
	}
	_, operation := routeSpec(rt)
	spec := jsonAt(operation, "responses", strconv.Itoa(r.StatusCode))
	if r.StatusCode >= http.StatusBadRequest {
		spec = jsonAt(operation, "responses", "default")
	} else if s := jsonAt(operation, "requestBody", "content", "application/json", "schema"); s != nil &&
		requestBody != "" {
		if err := checkJSON(s, requestBody); err != nil {
			return fmt.Errorf("request: %w", err)
		}
	}
	for name := range r.Header {
		if strings.HasPrefix(name, "Starling-") && jsonAt(spec, "headers", name) == nil {
			return fmt.Errorf("undocumented header %s", name)
		}
	}
	contentType := r.Header.Get("Content-Type")
	switch schema := jsonAt(spec, "content", contentType, "schema"); {
	case spec == nil, schema == nil && (contentType != "" || jsonAt(spec, "content") != nil):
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
	if forms := jsonListAt(schema, "oneOf"); forms != nil {
		matches := slices.ContainsFunc(forms, func(form any) bool { return checkSchema(form, v, where) == nil })
		return require(matches, fmt.Sprint(where, " has the unexpected value ", v))
	}
	if schema == nil {
		return fmt.Errorf("%s is undocumented", where)
	} else if jsonAt(schema, "type") == nil {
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
		if jsonAt(schema, "type") == "number" {
			kind = "number"
		}
	case []any:
		kind = "array"
		for _, element := range v {
			err = errors.Join(err, checkSchema(jsonAt(schema, "items"), element, where+"[]"))
		}
	case jsonObject:
		kind = "object"
		for name, value := range v {
			field := jsonAt(schema, "properties", name)
			if field == nil {
				field = jsonAt(schema, "additionalProperties")
			}
			err = errors.Join(err, checkSchema(field, value, where+"."+name))
		}
		for _, name := range jsonListAt(schema, "required") {
			err = errors.Join(err, require(v[name.(string)] != nil, fmt.Sprint(where, " lacks ", name)))
		}
	}
	if enum := jsonListAt(schema, "enum"); kind != jsonAt(schema, "type") || enum != nil && !slices.Contains(enum, v) {
		return fmt.Errorf("%s has the unexpected value %v", where, v)
	}
	return err
}

func TestCheckSchema(t *testing.T) {
	schema := jsonObject{"$ref": "#/components/schemas/Item"}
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
