package keyfile

import (
	"encoding/base64"
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"
)

func TestSecretInPlaceOfPathIsNotQuoted(t *testing.T) {
	t.Chdir(t.TempDir())
	key := Data.Text(Key{1, 2, 3})
	for _, secret := range []string{
		key, "/etc/starling/" + strings.TrimSpace(key), Archive.Text(Key{4})[:60],
		key[len(Data.prefix()):], base64.StdEncoding.EncodeToString([]byte(key)),
		"slt1_abcdefghijklmnopqrstuvwx", "slj1_abcdefghijklmnopqrstuvwx", "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln",
		"-----BEGIN PRIVATE KEY----- abc", "[default]\nuser = a", "aws_secret_access_key=abc", "minio:minio-secret",
		"wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", "AKIAIOSFODNN7EXAMPLE,abc",
	} {
		if _, _, err := Data.ReadOrCreate(secret); err != ErrSecretAsPath {
			t.Errorf("%q: got %v", secret, err)
		}
	}
	if created, _ := os.ReadDir("."); len(created) > 0 {
		t.Errorf("files are named after secrets: %v", created)
	}
}

func TestMissingPathIsNamed(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, path := range []string{
		"missing.key", "starling-data-key-1-old", "/run/credentials/starling/previous-data-key", "keys/production/starling/data-key-2027",
		"/var/lib/docker/volumes/" + strings.Repeat("0f", 32) + "/key", "/tmp/TestTLSWithCA1234567/001/DATA_KEY",
		"old/2027-01-05T10:00:00/key",
		"Documents/Starling/Certs/ACME-PROD-EU", "/k8s/PROD/STARLING/certs-EU-WEST-1", "STARLING_PRODUCTION_DATA_KEY_2027",
	} {
		if _, err := Data.Read(path); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), path) {
			t.Errorf("%q: got %v", path, err)
		}
	}
	existing := strings.Repeat("0f", 16)
	if err := errors.Join(os.WriteFile(existing, nil, 0o600), CheckPath(existing)); err != nil {
		t.Errorf("a file that is named after a hash: %v", err)
	}
}
