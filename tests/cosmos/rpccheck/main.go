// Command rpccheck calls each method of a gateway with the client of CometBFT: rpccheck URL.
// The application is kvstore, on a chain with a genesis file.
package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/cometbft/cometbft/abci/example/kvstore"
	"github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/crypto/encoding"
	rpchttp "github.com/cometbft/cometbft/rpc/client/http"
	coretypes "github.com/cometbft/cometbft/rpc/core/types"
	"github.com/cometbft/cometbft/types"
)

func get[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func expect(holds bool) {
	if !holds {
		log.Panic("another answer was expected")
	}
}

func refused[T any](_ T, err error) string {
	expect(err != nil)
	return err.Error()
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node := get(rpchttp.New(os.Args[1], "/websocket"))
	expect(node.Start() == nil)
	subscribe := func(query string) func() coretypes.ResultEvent {
		events := get(node.Subscribe(ctx, "", query, 100))
		return func() coretypes.ResultEvent {
			select {
			case event := <-events:
				return event
			case <-ctx.Done():
				panic("no event for " + query)
			}
		}
	}
	nextTx := subscribe("tm.event='Tx' AND app.key CONTAINS 'am' AND tx.height>1")
	nextBlock, nextHeader := subscribe("tm.event='NewBlock'"), subscribe("tm.event='NewBlockHeader'")
	nextEvents, nextSet := subscribe("tm.event='NewBlockEvents'"), subscribe("tm.event='ValidatorSetUpdates'")
	// The client does not wait for the answers to its subscriptions.
	time.Sleep(time.Second)

	get(node.Health(ctx))
	done := get(node.BroadcastTxCommit(ctx, []byte("name=ann")))
	height := &done.Height
	expect(done.TxResult.Code == 0 && len(done.TxResult.Events) > 0)
	expect(string(get(node.ABCIQuery(ctx, "", []byte("name"))).Response.Value) == "ann")
	expect(get(node.ABCIInfo(ctx)).Response.LastBlockHeight >= *height)
	expect(nextTx().Data.(types.EventDataTx).Height == *height)
	expect(nextBlock().Data.(types.EventDataNewBlock).Block.Height <= *height)
	expect(nextHeader().Data.(types.EventDataNewBlockHeader).Header.Height <= *height)
	expect(nextEvents().Data.(types.EventDataNewBlockEvents).Height <= *height)

	block := get(node.Block(ctx, height))
	hash, genesis := block.BlockID.Hash, get(node.Genesis(ctx)).Genesis
	expect(string(block.Block.Txs[0]) == "name=ann" && block.Block.ChainID == genesis.ChainID)
	expect(get(node.BlockByHash(ctx, hash)).Block.Height == *height)
	expect(get(node.HeaderByHash(ctx, hash)).Header.Height == *height && get(node.Header(ctx, nil)).Header.Height >= *height)
	expect(bytes.Equal(get(node.Commit(ctx, height)).Commit.BlockID.Hash, hash))
	expect(get(node.BlockchainInfo(ctx, 0, *height)).BlockMetas[0].NumTxs == 1)
	expect(len(get(node.BlockResults(ctx, height)).TxsResults) == 1)
	expect(get(node.BlockSearch(ctx, fmt.Sprint("block.height=", *height), nil, nil, "")).TotalCount == 1)
	expect(get(node.Tx(ctx, done.Hash, true)).Height == *height)
	expect(get(node.TxSearch(ctx, "app.key='name'", false, nil, nil, "asc")).Txs[0].Height == *height)
	expect(get(node.Status(ctx)).SyncInfo.LatestBlockHeight >= *height && get(node.NetInfo(ctx)).Listening)
	expect(get(node.ConsensusParams(ctx, nil)).ConsensusParams.Block == genesis.ConsensusParams.Block)
	chunk := get(base64.StdEncoding.DecodeString(get(node.GenesisChunked(ctx, 0)).Data))
	expect(get(types.GenesisDocFromJSON(chunk)).ChainID == genesis.ChainID)

	expect(get(node.CheckTx(ctx, []byte("no sign"))).Code != 0 && get(node.BroadcastTxSync(ctx, []byte("no sign"))).Code != 0)
	expect(strings.Contains(refused(node.BroadcastTxSync(ctx, []byte("name=ann"))), "tx already exists in cache"))
	expect(get(node.NumUnconfirmedTxs(ctx)).Total == 0 && len(get(node.UnconfirmedTxs(ctx, nil)).Txs) == 0)
	expect(strings.Contains(refused(node.ConsensusState(ctx)), "no rounds"))

	key := ed25519.GenPrivKey().PubKey()
	joined := get(node.BroadcastTxCommit(ctx, kvstore.MakeValSetChangeTx(get(encoding.PubKeyToProto(key)), 99))).Height
	expect(get(node.BlockResults(ctx, &joined)).ValidatorUpdates[0].Power == 99)
	expect(nextSet().Data.(types.EventDataValidatorSetUpdates).ValidatorUpdates[0].VotingPower == 99)
	expect(get(node.BroadcastTxAsync(ctx, []byte("a=1"))).Code == 0)
	get(node.BroadcastTxCommit(ctx, []byte("b=1")))
	last := get(node.BroadcastTxCommit(ctx, []byte("c=1"))).Height
	validators := get(node.Validators(ctx, &last, nil, nil)).Validators
	expect(validators[0].PubKey.Equals(key) && len(validators) == len(genesis.Validators)+1)
	expect(bytes.Equal(types.NewValidatorSet(validators).Hash(), get(node.Header(ctx, &last)).Header.ValidatorsHash))
	expect(node.UnsubscribeAll(ctx, "") == nil)
}
