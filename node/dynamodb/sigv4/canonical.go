package sigv4

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// canonicalRequest returns the canonical form of r without its last line, the body's hash.
func canonicalRequest(r *http.Request, signedHeaders string) ([]byte, error) {
	query, err := canonicalQuery(r.URL.RawQuery)
	if err != nil {
		return nil, err
	}
	// Signers escape the already escaped path again, except for its slashes.
	path := strings.ReplaceAll(escape(cmp.Or(r.URL.EscapedPath(), "/")), "%2F", "/")
	out := fmt.Appendf(make([]byte, 0, 512), "%s\n%s\n%s\n", r.Method, path, query)
	for name := range strings.SplitSeq(signedHeaders, ";") {
		values := headerValues(r, name)
		if len(values) == 0 {
			return nil, errorf(ErrInvalid, "the signed header %.100q is missing; a proxy may have removed it", name)
		}
		out = append(append(out, name...), ':')
		for _, value := range values {
			out = append(appendCollapsingSpaces(out, value), ',')
		}
		out[len(out)-1] = '\n' // replaces the last comma
	}
	return fmt.Appendf(out, "\n%s\n", signedHeaders), nil
}

// headerValues returns the values of a request header. It also handles headers such as Host, which
// net/http keeps in separate fields of r.
func headerValues(r *http.Request, name string) []string {
	switch {
	case name == "host":
		return []string{r.Host}
	case name == "transfer-encoding":
		return r.TransferEncoding
	case name == "content-length" && r.ContentLength >= 0:
		return []string{strconv.FormatInt(r.ContentLength, 10)}
	}
	return r.Header.Values(name)
}

// appendCollapsingSpaces appends the words of value, separated by single spaces.
func appendCollapsingSpaces(out []byte, value string) []byte {
	separator := ""
	for word := range strings.FieldsFuncSeq(value, func(c rune) bool { return c == ' ' || c == '\t' }) {
		out, separator = append(append(out, separator...), word...), " "
	}
	return out
}

// canonicalQuery returns the query parameters, escaped and then sorted by name and value.
func canonicalQuery(raw string) (string, error) {
	params, err := url.ParseQuery(raw)
	if err != nil {
		return "", errorf(ErrIncomplete, "the query string is malformed")
	}
	var pairs []string
	for name, values := range params {
		for _, value := range values {
			// Join with NUL for sorting, and replace it with '=' afterward. Unlike '=', NUL sorts
			// before every character of an escaped name, so the name "a" sorts before "a1".
			pairs = append(pairs, escape(name)+"\x00"+escape(value))
		}
	}
	slices.Sort(pairs)
	return strings.ReplaceAll(strings.Join(pairs, "&"), "\x00", "="), nil
}

// escape percent-encodes all but the unreserved characters of RFC 3986.
func escape(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }
