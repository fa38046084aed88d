package keyfile

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/starling-db/starling/internal/base/textfile"
)

// ErrSecretAsPath means that a secret was given where the path of its file is expected.
var ErrSecretAsPath = errors.New("expected a path, but the value looks like a secret and is not shown; " +
	"save the secret in a file, and give the path of that file")

var (
	knownSecret = regexp.MustCompile(strings.Join([]string{
		`starling-\w+-key-\d+-[[:xdigit:]]{16}`, // a data key or an archive key
		`\bsl[tj]\d+_[\w-]{16}`,                 // an access token or a join token
		`\beyJ[\w-]{8,}\.[\w-]+\.`,              // a JWT
		`-----BEGIN `,                           // PEM
		`(?i:secret_?access_?key)["\s]*[=:]`,    // an AWS credentials file
		`\bA[KS]IA[A-Z0-9]{16}\b`,               // an AWS access key ID, which its secret may follow
		`^[\w-]{3,}:[\w+][\w+/=-]{7,}$`,         // ID:SECRET
		`^(0x)?[[:xdigit:]]{32,}$`,              // a bare key
		`\n`,                                    // the lines of some file
	}, "|"))
	base64Text   = regexp.MustCompile(`^[\w+/-]{32,}=*$`)
	absolutePath = regexp.MustCompile(`^/[A-Za-z][a-z]+/`)
	upperCase    = regexp.MustCompile(`[A-Z]`)
	mixedCase    = regexp.MustCompile(`[a-z\d][A-Z].*[a-z\d][A-Z]`)
)

// LooksLikeSecret reports whether text has the form of a key, a token or credentials, and not that of a path.
func LooksLikeSecret(text string) bool {
	text = strings.TrimSpace(text)
	if knownSecret.MatchString(text) {
		return true
	}
	// A path can consist of the characters of base64 too, but its capitals are few, or begin or make up its words.
	// Random base64 has 40%, in any position.
	return base64Text.MatchString(text) && !absolutePath.MatchString(text) && mixedCase.MatchString(text) &&
		7*len(upperCase.FindAllString(text, -1)) >= len(text)
}

// CheckPath returns ErrSecretAsPath if path looks like a secret and names no file. Call it before the path of a secret
// can reach an error or a log.
func CheckPath(path string) error {
	if !LooksLikeSecret(path) {
		return nil
	}
	if _, err := os.Lstat(path); err != nil {
		return ErrSecretAsPath
	}
	return nil
}

// ReadFile is like os.ReadFile for a file that holds a secret. It can also return ErrSecretAsPath.
func ReadFile(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if err != nil && CheckPath(path) != nil {
		return nil, ErrSecretAsPath
	}
	return text, err
}

// ReadToken returns the text of a token file, without surrounding white space. It can return ErrSecretAsPath.
func ReadToken(path string) (string, error) {
	raw, err := ReadFile(path)
	if err != nil {
		return "", err
	}
	text, err := textfile.Decode(raw)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return strings.TrimSpace(string(text)), nil
}
