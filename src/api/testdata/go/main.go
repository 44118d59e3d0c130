// Writes durations.json and schedules.json: what Go and robfig/cron make of these texts. Run "go run ." here.
package main

import (
	"encoding/json"
	"os"
	"strings"
	"time"
	_ "time/tzdata"

	"github.com/robfig/cron/v3"
)

var durations = []string{
	"0", "+0", "0s", "90s", "1h30m", "30m1h", "1h1h", "0.5h", ".5h", "1.h", "+5m", "007s", "1.5h30.25m", "500ms", "1us", "1µs", "1μs", "9ns",
	"0.333333333333333333333h", "2562047h47m16.854775807s", "2562047h47m16.854775808s", "9999999999h",
	"", "+", "5", "00", "h", ".h", "1d", "1H", "1h30", "1..5h", "1.2.3s", " 1h", "1h 30m", "1e3s", "1h+1m", "-1h",
}

var schedules = []string{
	"* * * * *", "0 3 * * *", "  0   3\t* * * ", "05 03 01 01 *", "+5 +3 * * *", "0 3 ? * *", "0 3 * * ?", "? ? ? ? ?", "?/20 * * * *",
	"*/7 */5 * * *", "*/60 * * * *", "*/90 */24 * * *", "0 0 */45 */13 *", "5/15 3/8 * * *", "10-40/10 8-18/4 * * *", "0,,30, 1 * * *", "*-5 3 * * *",
	"0 0 1 jan,JUL *", "0 0 1 Feb-Nov/3 *", "0 0 1 mar/4 *", "0 0 * * mon-FRI", "0 0 * * sun,Sat", "0 0 * * 1/2", "0 0 * * tue/5", "0 0 * * */2", "0 0 * * */9",
	"0 0 13 * 5", "0 0 1-7 * MON", "0 0 */2 * 1", "0 0 */1 * 1", "0 0 ?/2 * 1", "0 0 10,* * 2", "0 0 *,10 * 2", "0 0 1-31 * 2", "0 0 15 * */3", "0 0 15 * 0-6",
	"0 0 15 * ?", "0 0 ? * 3", "0 0 */10 * */4", "0 0 31 * *", "0 0 29 2 *", "0 0 30 2 *", "0 0 30 2 1",
	"@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly",
	"@every 1h30m", "@every 0.5h", "@every 90s", "@every 1500ms", "@every 1ms", "@every 0", "@every 168h",
	"TZ=UTC 0 3 * * *", "TZ= 0 3 * * *", "TZ=Local 0 3 * * *", "CRON_TZ=Asia/Kolkata @daily", "CRON_TZ=Asia/Kathmandu   @hourly", "CRON_TZ=Etc/GMT+5 0 3 */2 * 1",
	"TZ=Asia/Tokyo @every 12h", "CRON_TZ=US/Pacific 0 22 * * fri", "CRON_TZ=Europe/Berlin 0 3 1 1,7 *",
}

// Each zone with a moment shortly before each of its changes of clocks.
var changes = [][2]string{
	{"Europe/Berlin", "2026-03-28T23:10:00Z"}, {"Europe/Berlin", "2026-10-24T23:10:00Z"},
	{"America/New_York", "2026-03-08T05:10:00Z"}, {"America/New_York", "2026-11-01T04:10:00Z"},
	{"Australia/Sydney", "2026-04-04T14:10:00Z"}, {"Australia/Sydney", "2026-10-03T14:10:00Z"},
	{"America/Santiago", "2025-04-06T01:10:00Z"}, {"America/Santiago", "2025-09-07T02:10:00Z"},
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func write(file string, rows [][]any) {
	var lines []string
	for _, row := range rows {
		lines = append(lines, string(must(json.Marshal(row))))
	}
	must(0, os.WriteFile(file, []byte("[\n"+strings.Join(lines, ",\n")+"\n]\n"), 0o644))
}

// The schedule, a moment, and the six times after it.
func row(text, moment string) []any {
	schedule, since := must(cron.ParseStandard(text)), must(time.Parse(time.RFC3339, moment))
	times := []int64{}
	for next := schedule.Next(since); !next.IsZero() && len(times) < 6; next = schedule.Next(next) {
		times = append(times, next.Unix())
	}
	return []any{text, since.Unix(), times}
}

func main() {
	time.Local = time.UTC
	var rows [][]any
	for _, text := range durations {
		var nanos any
		if duration, err := time.ParseDuration(text); err == nil && duration >= 0 {
			nanos = duration
		}
		rows = append(rows, []any{text, nanos})
	}
	write("durations.json", rows)

	rows = nil
	for _, text := range schedules {
		rows = append(rows, row(text, "2026-01-14T10:20:30Z"))
	}
	for _, change := range changes {
		for _, text := range []string{"30 2 * * *", "30 1 * * *", "0 2 * * *", "0 3 * * *", "30 23 * * *", "@daily", "@hourly", "*/30 * * * *"} {
			rows = append(rows, row("CRON_TZ="+change[0]+" "+text, change[1]))
		}
	}
	write("schedules.json", rows)
}
