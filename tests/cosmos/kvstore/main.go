// Command kvstore serves the example application of CometBFT: kvstore ADDRESS.
package main

import (
	"log"
	"os"

	"github.com/cometbft/cometbft/abci/example/kvstore"
	"github.com/cometbft/cometbft/abci/server"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: kvstore tcp://127.0.0.1:26658")
	}
	if err := server.NewSocketServer(os.Args[1], kvstore.NewInMemoryApplication()).Start(); err != nil {
		log.Fatal(err)
	}
	select {}
}
