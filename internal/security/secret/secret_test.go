package secret

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

// TestSecretIsRedacted checks that formatting or logging a struct never reveals a secret in it.
func TestSecretIsRedacted(t *testing.T) {
	type login struct {
		User     string
		Password Text
		hidden   Text
	}
	const plaintext = "marked-7f3a"
	l := login{"ann", New(plaintext), New(plaintext)}
	var log bytes.Buffer
	for _, handler := range []slog.Handler{slog.NewTextHandler(&log, nil), slog.NewJSONHandler(&log, nil)} {
		slog.New(handler).Info("login", "login", l, "password", l.Password,
			"pointer", &l, "list", []Text{New(plaintext)})
	}
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%d"} {
		fmt.Fprintf(&log, verb+"\n", l)
		fmt.Fprintf(&log, verb+"\n", l.Password)
		fmt.Fprintln(&log, fmt.Errorf("login: "+verb, l.Password))
	}
	raw, err := json.Marshal(l)
	if err != nil {
		t.Fatal(err)
	}
	log.Write(raw)
	fmt.Fprintln(&log, l.Password.String())
	for _, form := range []string{plaintext, fmt.Sprintf("%x", plaintext)} {
		if strings.Contains(log.String(), form) {
			t.Errorf("%s is in\n%s", form, log.String())
		}
	}
	if l.hidden.Reveal() != plaintext || (Text{}).Reveal() != "" {
		t.Error("Reveal did not return the original text")
	}
}
