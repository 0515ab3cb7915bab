// Command delay forwards ports of loopback, and delays each direction: delay 10ms FROM:TO ...
package main

import (
	"log"
	"net"
	"os"
	"strings"
	"time"
)

type piece struct {
	due   time.Time
	bytes []byte
}

func forward(from, to net.Conn, delay time.Duration) {
	pieces := make(chan piece, 4096)
	go func() {
		defer to.Close()
		for next := range pieces {
			time.Sleep(time.Until(next.due))
			// The other direction notices a closed connection.
			_, _ = to.Write(next.bytes)
		}
	}()
	defer close(pieces)
	buffer := make([]byte, 256<<10)
	for count, err := from.Read(buffer); err == nil; count, err = from.Read(buffer) {
		pieces <- piece{time.Now().Add(delay), append([]byte(nil), buffer[:count]...)}
	}
}

func serve(from, to string, delay time.Duration) {
	listener, err := net.Listen("tcp", "127.0.0.1:"+from)
	for err == nil {
		var near net.Conn
		if near, err = listener.Accept(); err != nil {
			break
		}
		far, refused := net.Dial("tcp", "127.0.0.1:"+to)
		if refused != nil {
			near.Close()
			continue
		}
		go forward(near, far, delay)
		go forward(far, near, delay)
	}
	log.Fatal(err)
}

func main() {
	delay, err := time.ParseDuration(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	for _, ports := range os.Args[2:] {
		from, to, _ := strings.Cut(ports, ":")
		go serve(from, to, delay)
	}
	select {}
}
