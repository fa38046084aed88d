# Condenses the logs of failed parts of CI into at most max_lines lines. Each log is named after its
# part. Every failure gets a headline, and the lines that remain are shared among their messages.

function begin_failure(text, kind) {
  headline[++failures] = text
  part[failures] = FILENAME
  sub(/.*\//, "", part[failures])
  reading = kind
  step_has_failure = 1
}

function add_detail(text) {
  gsub(/^[ \t]+|github.com\/starling-db\/starling\//, "", text)
  if (text != "" && details[failures] < max_lines) detail[failures, ++details[failures]] = text
}

# A package or a step failed without naming a test, so its last lines are the best evidence.
function begin_unnamed_failure(text,    i) {
  begin_failure(text, "")
  for (i = (unnamed > 5 ? unnamed - 4 : 1); i <= unnamed; i++) add_detail(recent[i % 5])
}

function end_package(name) {
  while (attributed < failures) package[++attributed] = name
  reading = ""
  unnamed = 0
}

FNR == 1 || /^=== / && !/^=== (RUN|PAUSE|CONT|NAME)/ {
  end_package("")
  step_has_failure = 0
}

/^ *--- FAIL: / {
  # A subtest replaces a parent that has no message of its own.
  if (reading == "test" && !details[failures] && index($3, test "/") == 1) failures--
  test = $3
  begin_failure(test " " $4, "test")
  next
}
/^WARNING: DATA RACE/ { begin_failure("DATA RACE", "race"); next }
/^(panic|fatal error|goleak): / { begin_failure($0, "crash"); next }
/^FAIL\t/ {
  if (attributed == failures) begin_unnamed_failure($0)
  sub(/^github.com\/starling-db\/starling\//, "", $2)
  end_package(" " $2)
  next
}
/^--- FAILED: / {
  if (!step_has_failure) begin_unnamed_failure(substr($0, 13))
  end_package("")
  next
}
/^(ok  |\?   )\t/ { end_package(""); next }

reading == "test" && /^    / { add_detail($0) }
# Of a race, keep the first frame in this module of each access.
reading == "race" && /^(Previous )?([Aa]tomic )?([Rr]ead|[Ww]rite) at / { wants_frame = 1 }
reading == "race" && wants_frame && /starling.*\.go:[0-9]/ { add_detail($1); wants_frame = 0 }
# Of a crash, keep the tests that were running and the frames in this module.
reading == "crash" && /^\t\t/ { add_detail("running: " $1 " " $2) }
reading == "crash" && /^\t[^\t]*starling.*\.go:[0-9]/ { add_detail($1) }
!/^FAIL$/ { recent[++unnamed % 5] = $0 }

END {
  listed = failures > max_lines ? max_lines - 1 : failures
  spare = failures > max_lines ? 0 : max_lines - failures
  for (depth = 1; depth <= max_lines; depth++) {
    for (i = 1; i <= listed && spare > 0; i++) {
      if (details[i] >= depth) {
        shown[i]++
        spare--
      }
    }
  }
  for (i = 1; i <= listed; i++) {
    print substr(part[i] package[i] ": " headline[i], 1, 300)
    for (j = 1; j <= shown[i]; j++) print "    " substr(detail[i, j], 1, 300)
  }
  if (listed < failures) print "and " failures - listed " more failures"
}
