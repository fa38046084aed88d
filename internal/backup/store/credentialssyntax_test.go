package store

import (
	"strings"
	"testing"
)

func TestCredentialsFileSyntax(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"keys", "my keys", "it's #1"} {
		writeFile(t, name, `{"Version":1,"AccessKeyId":"id","SecretAccessKey":"secret"}`)
	}
	const (
		keys    = "aws_access_key_id = id\naws_secret_access_key = "
		static  = "[default]\n" + keys
		process = "[default]\ncredential_process = "
	)
	// want is the secret followed by the session token, or empty if the file is invalid.
	for _, c := range []struct{ text, want string }{
		{static + "a#b;c=d:e", "a#b;c=d:e"},
		{static + "#secret", "#secret"},
		{static + "`secret", "`secret"},
		{static + "secret\\\nregion = x", `secret\`},
		{static + "%(aws_access_key_id)s", "%(aws_access_key_id)s"},
		{static + "secret # comment", "secret"},
		{static + "\"secret\"\t; comment", "secret"},
		{static + "'secret'", "secret"},
		{static + "secret\naws_security_token = +token", "secret+token"},
		{static + "secret\ns3 =\n  aws_secret_access_key = nested\naws_session_token = +token", "secret+token"},
		{static + "old\n[default]\naws_secret_access_key = secret", "secret"},
		{static + "secret\n[profile default]\n" + keys + "other\n[Default]\n" + keys + "other", "secret"},
		{"\ufeff; comment\r\n[ default ] # comment\r\n AWS_ACCESS_KEY_ID:id\r\n\r\n  Aws_Secret_Access_Key=secret\r\n", "secret"},
		{"[default]\raws_access_key_id\u00a0=\u00a0id\raws_secret_access_key = secret", "secret"},
		{"[profile\t default]\n" + keys + "secret", "secret"},
		{process + `cat 'my keys'`, "secret"},
		{process + `"cat" "my keys"`, "secret"},
		{process + `cat my\ keys ; it's a comment`, "secret"},
		{process + `cat "it's #1"`, "secret"},
		{process + `"cat keys"`, "secret"},
		{process + "cat\n  keys", "secret"},
		{process + "cat \\\n  keys", "secret"},
		{process + `sh -c "cat \"my keys\""`, "secret"},
		{process + `cat 'hunter2`, ""},
		{static + "\nhunter2", ""},
		{keys + "hunter2", ""},
	} {
		source := fileSource{path: writeFile(t, "credentials", c.text), profile: "default"}
		got, err := source.load(t.Context())
		if got.SecretAccessKey+got.SessionToken != c.want || (err == nil) != (got.AccessKeyID == "id") {
			t.Errorf("%q: got %q, %v; want %q", c.text, got.SecretAccessKey+got.SessionToken, err, c.want)
		}
		if err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the error reveals a secret: %v", err)
		}
	}
}

func FuzzParseProfile(f *testing.F) {
	f.Add("[default]\ncredential_process = a 'b' \\\n \"c\" # d\ns3 =\n e = f")
	f.Fuzz(func(_ *testing.T, text string) {
		keys, _ := parseProfile([]byte(text), "default") // must not panic
		_, _ = splitCommand(keys["credential_process"])
	})
}
