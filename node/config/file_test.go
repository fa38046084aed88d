package config

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"
)

func encodeUTF16(order binary.AppendByteOrder, text string) string {
	var encoded []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		encoded = order.AppendUint16(encoded, unit)
	}
	return string(encoded)
}

// TestFileForms checks that each file has the same effect as the flags beside it.
func TestFileForms(t *testing.T) {
	for _, c := range []struct{ name, file, flags string }{
		{"zero", "repair-interval: 0\nslow-request: 0.0\nscrub-rate: 0", "--repair-interval=0s --slow-request=0s --scrub-rate=0B"},
		{"only comments", "# zone: a\n", ""},
		{"document markers", "---\nzone: a\n...\n", "--zone=a"},
		{"empty documents", "---\n# header\n---\nzone: a\n--- {}\n---\n", "--zone=a"},
		{"YAML 1.1", "%YAML 1.1\n---\nzone: a", "--zone=a"},
		{"YAML 1.2", "%YAML 1.2\n---\nzone: a", "--zone=a"},
		{"aliases", "name: &n a\nzone: *n\njoin: [*n]", "--name=a --zone=a --join=a"},
		{"merge order", "<<: [{zone: a, name: a, dir: a}, {zone: b, cluster: b}]\nname: c\ndir:", "--zone=a --cluster=b --name=c"},
		{"merged defaults", "base: &b {zone: a}\nprod: &p {<<: *b, name: b}\n<<: *p", "--zone=a --name=b"},
		{"merge cycle", "&a {zone: a, <<: *a}", "--zone=a"},
		{"empty values", "zone:\ndir: ~\npartitions: null\njoin: []\ncerts: ''", ""},
		{"quoted", "partitions: '8'\npprof: 'true'\nrepair-interval: '0'", "--partitions=8 --pprof=on --repair-interval=0"},
		{"booleans", "pprof: true\nconsole: No\nwipe-and-rejoin: yes", "--pprof=on --console=off --wipe-and-rejoin=on"},
		{"boolean modes", "tls: false\nauth: OFF\nhedge: false\ndrills: true", "--tls=off --auth=off --hedge=off --drills=on"},
		{"numeric names", "zone: 01\nname: 1e3\ncluster: 2026-01-02", "--zone=01 --name=1e3 --cluster=2026-01-02"},
		{"country code", "zone: no", "--zone=no"},
		{"integers", "partitions: 010\nmax-siblings: 0x10\nmax-in-flight: 1_000", "--partitions=8 --max-siblings=16 --max-in-flight=1000"},
		{"floats", "cache-bytes: 1.048576e+06\npartitions: 8.0\ntrace-sample: 1.0e-05", "--cache-bytes=1MiB --partitions=8 --trace-sample=0.00001"},
		{"scalar for a list", "join: a, b", "--join=a,b"},
		{"commas in an entry", "join:\n- a,b\n- c", "--join=a,b,c"},
		{"block scalars", "zone: |\n  a\ndir: >\n  data\nhedge: |+\n  5ms\n\n", "--zone=a --dir=data --hedge=5ms"},
		{"standard tags", "zone: !!str 1\npartitions: !!int '8'\nname: !!binary YQ==", "--zone=1 --partitions=8 --name=a"},
		{"JSON", "{\n\t\"zone\":\"a\",\n\t\"pprof\":true,\n\t\"dir\":null\n}\n", "--zone=a --pprof=on"},
		{"JSON escapes", `{"dir": "\/a\\/\ud83d\udc26"}`, "--dir=/a\\/\U0001f426"},
		{"BOM and CRLF", "\ufeffzone: a\r\nname:\tb\r\n", "--zone=a --name=b"},
		{"UTF-16LE", encodeUTF16(binary.LittleEndian, "dir: é\r\n"), "--dir=é"},
		{"UTF-16BE", encodeUTF16(binary.BigEndian, "dir: é\r\n"), "--dir=é"},
	} {
		t.Run(c.name, func(t *testing.T) {
			want, err := loadConfig(t, strings.Fields(c.flags), nil, "")
			if err != nil {
				t.Fatal(err)
			}
			got, err := loadConfig(t, nil, nil, c.file)
			if err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("error %v\ngot  %+v\nwant %+v", err, got, want)
			}
		})
	}
}

func TestFileErrors(t *testing.T) {
	for _, c := range []struct{ file, want string }{
		{"zone: a\n---\nname: b", ":3: found a second YAML document"},
		{"zone: a\n...\nname: b", ":3: invalid YAML: text after the end"},
		{" zone: a\nname: b\ndir: c", ":2: invalid YAML: text after the end"},
		{"{\"zone\": \"a\"}\n{\"name\": \"b\"}", ":2: invalid YAML: text after the end"},
		{"zone: a\nzone: b", `:2: "zone" is already defined on line 1`},
		{"- a", ":1: expected settings"},
		{"zone=a", ":1: expected settings"},
		{"zone: a\n<<: b", ":2: expected settings"},
		{"zone: a\n[a]: b", ":2: expected settings"},
		{"zone: a\nnull: b", ":2: unknown setting null"},
		{"zone: a\nlog_level:", ":2: unknown setting log_level: did you mean log-level?"},
		{"log:\n  level: warn", ":2: unknown setting log.level: did you mean log-level?"},
		{"unused: &u\n  zone: a", ":2: unknown setting unused.zone: did you mean zone?"},
		{"zones: &z a\nname: *z", ":1: unknown setting zones"},
		{"d: &d\n  zones: a\n<<: *d", ":2: unknown setting zones"},
		{`"\e[2J": a`, `:1: unknown setting "\x1b[2J"`},
		{"archive:\n  key: a", ":1: archive: .*cannot be nested"},
		{"zone: a\nname: *n\ndir: b", ":2: invalid YAML: unknown anchor"},
		{"join:\n\t- a\n", ":2: invalid YAML: .*not tabs"},
		{"zone: a\n\nclient-addr: [::]:7400\n", ":3: invalid YAML: .*in quotes"},
		{"zone: a\n# caf\xe9 noir\nname: b", ":2: invalid YAML: .*save the file as UTF-8"},
		{encodeUTF16(binary.LittleEndian, "dir: a") + "b", ": invalid UTF-16"},
		{"```yaml\nzone: a\n```", ":1: invalid YAML: .*code fence"},
		{"zone:\u00a0a\nname: b", ":2: invalid YAML: .*no-break space"},
		{"// a\nname: b", ":2: invalid YAML: .*comments start with #"},
		{"dir: !env DATA", `:1: dir: unsupported YAML tag "!env"`},
		{"join: !include [a]", ":1: join: unsupported YAML tag"},
		{"dir: !!null a", ":1: dir: .*cannot decode"},
		{"cluster: true", ":1: cluster: expected a string, found true"},
		{"audit-log: 0", ":1: audit-log: expected a string, found 0"},
		{"tls: true", ":1: tls: .*must be require, accept or off"},
		{"zone: [a]", ":1: zone: expected one value, found a list"},
		{"join: [1]", ":1: join: entry 1: expected a string, found 1"},
		{"join: [a, ~]", ":1: join: entry 2: must not be empty"},
		{"join: &j [*j]", ":1: join: entry 1: expected one value"},
		{"join: [a b:1]", `:1: join: invalid address "a b:1"`},
		{"api-addr: :1\napi-hosts: |\n  a\n  b\n", ":2: api-hosts: "},
		{"request-timeout: 10", `:1: request-timeout: invalid duration "10"`},
		{"max-value-bytes: 1.5", ":1: max-value-bytes: .*whole number"},
		{"partitions: many", ":1: partitions: .*must be an integer"},
		{"max-siblings: 99999999999999999999", ":1: max-siblings: .*out of range"},
		{"zone: a\npartitions: 3", ":2: partitions: .*power of two"},
		{"zone: a\nfull-backup-interval: 0", ":2: full-backup-interval: .*must be between"},
		{strings.Repeat("#", maxFileBytes+1), " is too large"},
	} {
		pattern := strings.ReplaceAll(regexp.QuoteMeta("starling.yaml"+c.want), `\.\*`, ".*")
		_, err := loadConfig(t, nil, nil, c.file)
		if err == nil || !regexp.MustCompile(pattern).MatchString(err.Error()) {
			t.Errorf("%q: got %v, want %s", truncate(c.file), err, c.want)
		}
	}
}

func TestOverriddenFileValues(t *testing.T) {
	if _, err := loadConfig(t, []string{"--partitions=8"}, nil, "partitions: many"); err == nil {
		t.Error("a flag hid a malformed value")
	}
	if _, err := loadConfig(t, []string{"--name=a"}, nil, "name: <set by flag>"); err != nil {
		t.Errorf("overridden placeholder: %v", err)
	}
	_, err := loadConfig(t, []string{"--partitions=3"}, nil, "partitions: 8")
	if err == nil || !strings.HasPrefix(err.Error(), "partitions: ") {
		t.Errorf("got %v, want an error that does not name the file", err)
	}
}

func TestExistingDirectoryKeepsFinalNewline(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data\n")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	c, err := loadConfig(t, nil, nil, "dir: |\n  "+dir)
	if err != nil || c.Dir != dir {
		t.Errorf("got %q, %v, want %q", c.Dir, err, dir)
	}
}

func TestSwitchKeysAreComplete(t *testing.T) {
	offersOff := regexp.MustCompile(`or off|off or|'off'`)
	for _, s := range settings {
		if offersOff.MatchString(s.usage) != slices.Contains(switchKeys, s.key) {
			t.Errorf("switchKeys disagrees with the help of %s", s.key)
		}
	}
}
