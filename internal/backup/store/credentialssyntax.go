package store

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"unicode"
)

// The errors in this file never quote the input, which may hold a secret.

var (
	lineEndPattern = regexp.MustCompile(`\r\n?|\n`)
	sectionPattern = regexp.MustCompile(`^\[([^\]]*)\]`)
	settingPattern = regexp.MustCompile(`^([^=:]+)[=:](.*)$`)
	// A comment must follow white space, so that a secret can contain '#' and ';'.
	trailingCommentPattern = regexp.MustCompile(`\s+[#;].*`)
	quotedValuePattern     = regexp.MustCompile(`^(?:"([^"]*)"|'([^']*)')\s*(?:[#;].*)?$`)
	// indentedSettingPattern distinguishes an unevenly indented setting from a continuation line.
	indentedSettingPattern = regexp.MustCompile(`^\w+\s*[=:]`)
)

// parseSections parses an AWS credentials file. It returns each section's settings under their
// lowercase names. The values still have their quotes and comments; see plainValue.
func parseSections(text string) (map[string]map[string]string, error) {
	sections := make(map[string]map[string]string)
	settings := make(map[string]string) // settings before the first section belong to no profile
	name, nameIndent := "", 0           // the latest setting
	for i, raw := range lineEndPattern.Split(text, -1) {
		line := strings.TrimSpace(raw)
		if line == "" || line[0] == '#' || line[0] == ';' {
			continue
		}
		if match := sectionPattern.FindStringSubmatch(line); match != nil {
			title := strings.Join(strings.Fields(match[1]), " ")
			if sections[title] == nil {
				sections[title] = make(map[string]string)
			}
			settings = sections[title]
			name = ""
			continue
		}
		indent := strings.Index(raw, line)
		indented := name != "" && indent > nameIndent
		match := settingPattern.FindStringSubmatch(line)
		switch {
		case indented && settings[name] == "" && match != nil:
			// The line is a nested setting, such as those below "s3 =".
		case indented && !indentedSettingPattern.MatchString(line),
			name == "credential_process" && strings.HasSuffix(settings[name], ` \`):
			settings[name] = strings.TrimSpace(strings.TrimSuffix(settings[name], `\`) + "\n" + line)
		case match != nil:
			name = strings.ToLower(strings.TrimSpace(match[1]))
			nameIndent = indent
			settings[name] = strings.TrimSpace(match[2])
		default:
			return nil, fmt.Errorf("invalid syntax in line %d: expected [PROFILE] or KEY = VALUE, in UTF-8", i+1)
		}
	}
	return sections, nil
}

// plainValue returns a setting's value without a trailing comment and surrounding quotes.
func plainValue(value string) string {
	if match := quotedValuePattern.FindStringSubmatch(value); match != nil {
		return match[1] + match[2]
	}
	return trailingCommentPattern.ReplaceAllString(value, "")
}

// splitCommand splits a command line at unquoted white space, up to any comment. Quotes and
// backslashes work as in a POSIX shell, except that Windows has only double quotes. Nothing is
// expanded.
func splitCommand(command string) (args []string, err error) {
	const posix = os.PathSeparator != '\\'
	var word []rune
	var quote rune
	var inWord, escaped bool
	for _, c := range command + " " {
		switch {
		case escaped:
			if quote == '"' && c != '"' && c != '\\' {
				word = append(word, '\\')
			}
			word = append(word, c)
			escaped = false
		case posix && c == '\\' && quote != '\'':
			escaped = true
		case quote != 0 && c == quote:
			quote = 0
		case quote != 0:
			word = append(word, c)
		case c == '"', posix && c == '\'':
			quote = c
		case !inWord && (c == '#' || c == ';'):
			return args, nil
		case unicode.IsSpace(c):
			if inWord {
				args = append(args, string(word))
			}
			word = nil
			inWord = false
			continue
		default:
			word = append(word, c)
		}
		inWord = true
	}
	if inWord {
		return nil, errors.New("credential_process has an unclosed quote or ends with a backslash")
	}
	return args, nil
}
