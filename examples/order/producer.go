// Appends each line of the standard input once, in order: go run producer.go URL[,URL...] NAME
// A second run fences the first one, and skips as many lines as NAME has. Without NAME it appends all again.
// An empty line, or 100 kB, ends a batch. TWOSTEP_TOKEN may hold the gateways' token.
package main

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"
)

var gateways, isNamed = strings.Split(os.Args[1], ","), len(os.Args) > 2

// Each retry has the same sequence, or a key that outlasts 250,000 later ones. So a batch is appended once.
func post(path string, body []byte) (text []byte) {
	key, client := rand.Text(), http.Client{Timeout: time.Minute}
	for until := time.Now().Add(5 * time.Minute); ; time.Sleep(time.Second) {
		request, err := http.NewRequest("POST", gateways[0]+path, bytes.NewReader(body))
		if err != nil {
			log.Fatal(err)
		} else if !isNamed {
			request.Header.Set("Idempotency-Key", key)
		}
		request.Header.Set("Authorization", "Bearer "+os.Getenv("TWOSTEP_TOKEN"))
		answer, err := client.Do(request)
		if text = nil; err == nil {
			text, err = io.ReadAll(answer.Body)
			answer.Body.Close()
		}
		if err == nil && answer.StatusCode == 200 {
			return text
		} else if time.Now().After(until) || err == nil && !slices.Contains([]int{408, 502, 503, 504}, answer.StatusCode) {
			log.Fatalf("the printed batches are appended, and the next one may be; its last attempt got: %s (error: %v)", text, err)
		}
		log.Printf("trying again: %s (error: %v)", text, err)
		gateways = append(gateways[1:], gateways[0])
	}
}

func main() {
	stdin := bufio.NewReader(os.Stdin)
	if mark, _ := stdin.Peek(2); string(mark) == "\xff\xfe" || string(mark) == "\xfe\xff" {
		log.Fatal("the input is UTF-16; save it as UTF-8")
	}
	path, opened := "/order", map[string]any{"generation": "", "next": 0.0} // /order/batch ignores both.
	if isNamed {
		path += "/producers/" + url.PathEscape(os.Args[2])
		json.Unmarshal(post(path, nil), &opened)
	}
	input, batch, read, appended := bufio.NewScanner(stdin), new(bytes.Buffer), 0, int(opened["next"].(float64))
	input.Buffer(nil, 1<<20)
	for mark, more := "\ufeff", true; more; mark = "" {
		more = input.Scan() && input.Err() == nil
		operation := bytes.TrimPrefix(input.Bytes(), []byte(mark))
		if batch.Len() > 0 && (!more || len(operation) == 0 || batch.Len()+len(operation) > 100_000) {
			route := fmt.Sprintf("%s/batch?generation=%s&sequence=%d", path, opened["generation"], appended)
			fmt.Println(string(post(route, batch.Bytes())))
			batch, appended = new(bytes.Buffer), read
		}
		if read += min(len(operation), 1); len(operation) > 0 && read > appended {
			json.NewEncoder(batch).Encode(map[string][]byte{"operation_base64": operation}) // Bytes become Base64.
		}
	}
	if input.Err() != nil {
		log.Fatal("only the printed batches are appended: ", input.Err())
	} else if read < appended {
		log.Fatalf("the name has %d lines, but the input has only %d", appended, read)
	}
}
