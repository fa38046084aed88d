package cmdenv

import (
	"regexp"
	"runtime/debug"
)

// linkedRevision is set at link time for packages and images. They omit Go's version control
// information, which varies with the tags of the clone.
var linkedRevision string

// pseudoVersion matches the end of the version that Go gives to an untagged commit of a module.
var pseudoVersion = regexp.MustCompile(`[-.]\d{14}-([0-9a-f]{12})$`)

// Revision returns the commit that the binary was built from, or "unknown" if the build did not
// record it. After `go install` of a tagged commit, it returns the tag.
func Revision() string {
	if linkedRevision != "" {
		return linkedRevision
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	return buildRevision(info)
}

func buildRevision(info *debug.BuildInfo) string {
	revision := moduleRevision(info.Main.Version)
	dirty := ""
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			revision = s.Value[:min(len(s.Value), 12)]
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = "+changes"
		}
	}
	return revision + dirty
}

// moduleRevision returns the commit or tag in a module version, which is all that
// `go install PACKAGE@VERSION` records.
func moduleRevision(version string) string {
	if version == "" || version == "(devel)" {
		return "unknown"
	}
	if match := pseudoVersion.FindStringSubmatch(version); match != nil {
		return match[1]
	}
	return version
}
