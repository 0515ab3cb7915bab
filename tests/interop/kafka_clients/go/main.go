// The clients franz-go and sarama. The first argument names one, and clients.py describes the others.
package main

import (
	"bufio"
	"encoding/hex"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"
)

type header struct {
	name  string
	value []byte
}

// A nil slice is null, which differs from an empty one.
type record struct {
	key, value []byte
	headers    []header
}

type client interface {
	produce(setting string, records []record)
	consume(group string, count int)
}

type topic struct {
	brokers []string
	name    string
}

func main() {
	name, verb, rest := os.Args[1], os.Args[4], os.Args[5:]
	target := topic{strings.Split(os.Args[2], ","), os.Args[3]}
	chosen := map[string]client{"franz-go": franzClient(target), "sarama": saramaClient(target)}[name]
	if verb == "consume" {
		count, err := strconv.Atoi(rest[1])
		check(err)
		chosen.consume(rest[0], count)
		return
	}
	records := readRecords()
	for _, setting := range rest {
		chosen.produce(setting, records)
	}
}

func readRecords() (records []record) {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		next := record{key: decode(fields[0]), value: decode(fields[1])}
		for _, field := range fields[2:] {
			name, value, _ := strings.Cut(field, "=")
			next.headers = append(next.headers, header{name, decode(value)})
		}
		records = append(records, next)
	}
	check(lines.Err())
	return records
}

func (r record) print(offset int64, at time.Time) {
	fmt.Print(offset, " ", at.UnixMilli(), " ", encode(r.key), " ", encode(r.value))
	for _, h := range r.headers {
		fmt.Print(" ", h.name, "=", encode(h.value))
	}
	fmt.Println()
}

func decode(field string) []byte {
	if field == "null" {
		return nil
	}
	bytes, err := hex.AppendDecode([]byte{}, []byte(field[1:]))
	check(err)
	return bytes
}

func encode(bytes []byte) string {
	if bytes == nil {
		return "null"
	}
	return "x" + hex.EncodeToString(bytes)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
