package main

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"debug/buildinfo"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// testPlatforms is the only platform that the tests package. Other platforms differ in the target passed to
// go build.
var testPlatforms = []platform{{"linux", runtime.GOARCH}}

// The directories of the built packages and of the extracted .deb.
var packagesDir, unpackedDebDir string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "packages-")
	code := 1
	if err == nil {
		packagesDir, unpackedDebDir = filepath.Join(dir, "made"), filepath.Join(dir, "unpacked")
		if err = buildTestPackages(); err == nil {
			code = m.Run()
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func buildTestPackages() error {
	r, err := newRelease(context.Background(), "1.2.0-rc1")
	if err != nil {
		return err
	}
	if err := r.writeTo(context.Background(), packagesDir, testPlatforms); err != nil {
		return err
	}
	if out, err := exec.Command("dpkg-deb", "--extract", packagePath("deb"),
		unpackedDebDir).CombinedOutput(); err != nil {
		return fmt.Errorf("dpkg-deb: %w\n%s", err, out)
	}
	return nil
}

// packagePath returns the path of the built package with the given extension.
func packagePath(ext string) string {
	found, err := filepath.Glob(filepath.Join(packagesDir, "*."+ext))
	if err != nil || len(found) != 1 {
		panic(fmt.Sprint(ext, found, err))
	}
	return found[0]
}

// TestReproducibleBuild checks that rebuilding the packages produces identical bytes.
func TestReproducibleBuild(t *testing.T) {
	again := filepath.Join(t.TempDir(), "again")
	r, err := newRelease(t.Context(), "1.2.0-rc1")
	if err != nil {
		t.Fatal(err)
	}
	if err := r.writeTo(t.Context(), again, testPlatforms); err != nil {
		t.Fatal(err)
	}
	sums := func(dir string) string {
		b, err := os.ReadFile(filepath.Join(dir, "SHA256SUMS"))
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	if first, second := sums(packagesDir), sums(again); first != second || strings.Count(first, "\n") != 4 {
		t.Errorf("first\n%s\nthen\n%s", first, second)
	}
	cmd := exec.CommandContext(t.Context(), "sha256sum", "--check", "--strict", "SHA256SUMS")
	cmd.Dir = again
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestPackageContentsMatch checks that the .deb, the .rpm and the tarball contain the same files.
func TestPackageContentsMatch(t *testing.T) {
	want := map[string]string{}
	if err := filepath.WalkDir(unpackedDebDir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		want[strings.TrimPrefix(path, unpackedDebDir)] = digest(content)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{
		"/usr/bin/starling", "/etc/starling/starling.yaml", "/usr/lib/systemd/system/starling.service", "/usr/lib/sysusers.d/starling.conf",
		"/usr/share/man/man1/starling-server.1", "/usr/share/bash-completion/completions/starling",
		"/usr/share/starling/alerts.yaml", "/usr/share/starling/dashboard.json",
	} {
		if want[name] == "" {
			t.Errorf("the .deb has no %s", name)
		}
	}

	archived := map[string]bool{}
	for _, sum := range tarballDigests(t) {
		archived[sum] = true
	}
	for name, sum := range want {
		if !archived[sum] {
			t.Errorf("the archive lacks %s", name)
		}
	}

	rpm, env := findRPM(t)
	mustRun(t, env, filepath.Join(filepath.Dir(rpm), "rpmkeys"), "--checksig", "--nosignature", packagePath("rpm"))
	got := map[string]string{}
	for line := range strings.Lines(mustRun(t, env, rpm, "-qp", "--queryformat", `[%{FILENAMES} %{FILEDIGESTS}\n]`, packagePath("rpm"))) {
		name, sum, _ := strings.Cut(strings.TrimSpace(line), " ")
		got[strings.Replace(name, "/site-functions/", "/vendor-completions/", 1)] = sum // zsh paths differ
	}
	if !maps.Equal(got, want) {
		t.Errorf("the .rpm has\n%v\nthe .deb has\n%v", got, want)
	}
}

func digest(content []byte) string { return fmt.Sprintf("%x", sha256.Sum256(content)) }

// tarballDigests returns the digests of the files in the tarball, by name.
func tarballDigests(t *testing.T) map[string]string {
	t.Helper()
	f, err := os.Open(packagePath("tar.gz"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }() // read-only file
	gz, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	sums := map[string]string{}
	for files := tar.NewReader(gz); ; {
		h, err := files.Next()
		if err == io.EOF {
			return sums
		}
		if err != nil {
			t.Fatal(err)
		}
		content, err := io.ReadAll(files)
		if err != nil {
			t.Fatal(err)
		}
		sums[h.Name] = digest(content)
	}
}

func findRPM(t *testing.T) (path string, env []string) {
	t.Helper()
	if path, err := exec.LookPath("rpm"); err == nil {
		return path, nil
	}
	return fetchDebianProgram(t, "usr/bin/rpm", "rpm", "rpm-common", "librpm9", "librpmio9", "librpmbuild9", "librpmsign9", "liblua5.3-0", "libpopt0")
}

// TestEditedSettingsAreKept checks that dpkg and rpm preserve edits to the configuration files.
func TestEditedSettingsAreKept(t *testing.T) {
	const files = "/etc/starling/backup.env\n/etc/starling/starling.yaml\n"
	if got := mustRun(t, nil, "dpkg-deb", "--info", packagePath("deb"), "conffiles"); got != files {
		t.Errorf("the .deb keeps %q", got)
	}
	rpm, env := findRPM(t)
	kept := ""
	for line := range strings.Lines(mustRun(t, env, rpm, "-qp", "--queryformat", `[%{FILENAMES} %{FILEFLAGS:fflags}\n]`, packagePath("rpm"))) {
		if name, flags, _ := strings.Cut(strings.TrimSpace(line), " "); strings.Contains(flags, "c") && strings.Contains(flags, "n") {
			kept += name + "\n"
		}
	}
	if kept != files {
		t.Errorf("the .rpm keeps %q", kept)
	}
}

// TestFailedBuildLeavesNoFiles checks that a canceled build leaves no files behind, and that an
// existing output directory is rejected.
func TestFailedBuildLeavesNoFiles(t *testing.T) {
	r, err := newRelease(t.Context(), "1.2.0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	dir := t.TempDir()
	if err := r.writeTo(ctx, filepath.Join(dir, "1.2.0"), testPlatforms); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left %v, %v", left, err)
	}
	if err := r.writeTo(t.Context(), dir, testPlatforms); err == nil || !strings.Contains(err.Error(), "already exists: remove it") {
		t.Error(err)
	}
}

func TestVersionSyntax(t *testing.T) {
	for text, valid := range map[string]bool{
		"1.2.0": true, "0.1.0-rc1": true, "1.0.0-rc.2": true,
		"": false, "1.2": false, "v1.2.0": false, "01.2.0": false, "1.2.0-": false, "1.2.0 ": false, "1.2.0/../x": false, "--help": false,
	} {
		if versionRE.MatchString(text) != valid {
			t.Errorf("%q: want %v", text, valid)
		}
	}
}

func TestSelectPlatforms(t *testing.T) {
	for names, want := range map[string]string{
		"":            "[linux-amd64 linux-arm64 darwin-arm64 darwin-amd64]",
		"linux-arm64": "[linux-arm64]",
	} {
		got, err := selectPlatforms(strings.Fields(names))
		if err != nil || fmt.Sprint(got) != want {
			t.Errorf("%q: got %v, %v; want %s", names, got, err, want)
		}
	}
	if _, err := selectPlatforms([]string{"linux-amd64", "linux"}); err == nil {
		t.Error("an unknown platform was accepted")
	}
}

// TestLinkedModules checks that every dependency in the binary has a notice, and that the main
// module has no version, which Go would derive from Git tags.
func TestLinkedModules(t *testing.T) {
	info, err := buildinfo.ReadFile(filepath.Join(unpackedDebDir, "usr/bin/starling"))
	if err != nil {
		t.Fatal(err)
	}
	if info.Main.Version != "(devel)" || len(info.Deps) == 0 {
		t.Errorf("got version %s with %d dependencies", info.Main.Version, len(info.Deps))
	}
	notices, err := os.ReadFile(filepath.Join(unpackedDebDir, "usr/share/doc/starling/THIRD_PARTY_NOTICES"))
	if err != nil {
		t.Fatal(err)
	}
	titles := []string{"==== Go: LICENSE", ": zstd/internal/xxhash/LICENSE.txt"}
	for _, module := range info.Deps {
		titles = append(titles, "==== "+module.Path+"@"+module.Version+": ")
	}
	for _, title := range titles {
		if !strings.Contains(string(notices), title) {
			t.Errorf("the notices lack %q", title)
		}
	}
}

func TestMetadataNamesVersionAndCommit(t *testing.T) {
	for pattern, text := range map[string]string{
		`(?s)Version: 1\.2\.0~rc1\n.*commit [0-9a-f]{12}`: mustRun(t, nil, "dpkg-deb", "--field", packagePath("deb")),
		`(?s)version: "1\.2\.0-rc1"\nappVersion: "1\.2\.0-rc1".*revision: "[0-9a-f]{12}`: mustRun(t, nil,
			"tar", "-xzOf", packagePath("tgz"), "starling/Chart.yaml"),
	} {
		if !regexp.MustCompile(pattern).MatchString(text) {
			t.Errorf("no match for %s in:\n%s", pattern, text)
		}
	}
}
