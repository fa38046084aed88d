package identity

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"unicode/utf8"
)

// MaxSubjectUserLen is the maximum length of the name that SubjectUser returns. It leaves room for the longest
// subjects of OpenID Connect (255 bytes) and of Kubernetes.
const MaxSubjectUserLen = 512

// subjectPunctuation lists the characters, besides letters and digits, that a user's name keeps from a subject.
// None of them needs an escape in JSON or in a quoted log value. It lacks '*', so that a grant to a pattern is refused.
const subjectPunctuation = "-_.:/@|+="

const labelPattern = `[a-z0-9][a-z0-9-]{0,31}`

var (
	issuerLabel       = regexp.MustCompile(`^` + labelPattern + `$`)
	subjectUserPrefix = regexp.MustCompile(`^(?:oidc|k8s)(?:-` + labelPattern + `)?\.`)
)

// ValidateIssuerLabel returns an error if label cannot distinguish the users of a token issuer.
func ValidateIssuerLabel(label string) error {
	if !issuerLabel.MatchString(label) {
		return fmt.Errorf("the label %.64q must be 1 to 32 lowercase letters, digits and '-', and not start with '-'", label)
	}
	return nil
}

// SubjectUser returns the user for the subject of a token from the issuer with the given label, which may be empty.
//
// No two pairs of label and subject share a user. A label has no dot, so the name's first dot ends the part that
// identifies the issuer, and the rest can be decoded to the subject.
func SubjectUser(label, subject string) (string, error) {
	// A JSON decoder replaces invalid text with U+FFFD, so different subjects may have become this one.
	if subject == "" || strings.ContainsRune(subject, utf8.RuneError) {
		return "", errors.New("the token's subject is missing, or is not valid Unicode")
	}
	kind, rest := "oidc", subject
	if account, ok := strings.CutPrefix(subject, "system:serviceaccount:"); ok {
		// Kubernetes allows no dot in a namespace. With one, a.b:c would be the same user as a:b.c.
		if namespace, name, ok := strings.Cut(account, ":"); ok && !strings.Contains(namespace, ".") {
			kind, rest = "k8s", namespace+"."+name
		}
	}
	if label != "" {
		kind += "-" + label
	}
	user := kind + "." + escapeSubject(rest)
	if len(user) > MaxSubjectUserLen {
		return "", fmt.Errorf("the token's subject %.128q gives a user name of %d characters (maximum %d)",
			subject, len(user), MaxSubjectUserLen)
	}
	return user, nil
}

// escapeSubject percent-encodes the bytes that a user's name may not contain, which include '%'.
func escapeSubject(subject string) string {
	var out strings.Builder
	for _, c := range []byte(subject) {
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.IndexByte(subjectPunctuation, c) >= 0 {
			out.WriteByte(c)
		} else {
			fmt.Fprintf(&out, "%%%02X", c)
		}
	}
	return out.String()
}

// ValidateAnyUserName is like ValidateUserName, but also accepts the names that SubjectUser returns, which a
// certificate cannot hold.
func ValidateAnyUserName(name string) error {
	prefix := subjectUserPrefix.FindString(name)
	if prefix == "" || prefix == name {
		return ValidateUserName(name)
	}
	if len(name) > MaxSubjectUserLen {
		return fmt.Errorf("name %.64q has %d characters (maximum %d)", name, len(name), MaxSubjectUserLen)
	}
	rest := name[len(prefix):]
	if subject, err := url.PathUnescape(rest); err != nil || escapeSubject(subject) != rest {
		return fmt.Errorf("name %q must stand for exactly one subject, with every character but letters, digits and %s "+
			"percent-encoded, as in %q", name, subjectPunctuation, prefix+escapeSubject(rest))
	}
	return nil
}
