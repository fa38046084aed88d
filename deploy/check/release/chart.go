package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
)

const chartFile = "Chart.yaml"

var chartVersionRE = regexp.MustCompile(`(?m)^(version|appVersion): .*$`)

// writeChart packages the Helm chart with the release's version and commit.
func (r *release) writeChart(dir string) error {
	source := filepath.Join(r.root, "deploy/helm")
	text, err := os.ReadFile(filepath.Join(source, chartFile))
	if err != nil {
		return err
	}
	text = chartVersionRE.ReplaceAll(text, fmt.Appendf(nil, "$1: %q", r.version))
	text = fmt.Appendf(text, "annotations:\n  org.opencontainers.image.revision: %q\n", r.commit)
	stamped := filepath.Join(r.scratchDir, chartFile)
	if err := os.WriteFile(stamped, text, 0o644); err != nil {
		return err
	}
	shipped := []file{{srcPath: stamped, tarballPath: chartFile, mode: 0o644}}
	err = fs.WalkDir(os.DirFS(source), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || name == chartFile {
			return err
		}
		shipped = append(shipped, file{srcPath: filepath.Join(source, name), tarballPath: name, mode: 0o644})
		return nil
	})
	if err != nil {
		return err
	}
	return r.writeTarball(filepath.Join(dir, "starling-"+r.version+".tgz"), "starling", shipped)
}
