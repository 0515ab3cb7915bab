// Command flags serves an application whose transactions depend on flags: flags ADDRESS.
//
// A transaction has words. +X sets the flag X. Without X, CheckTx refuses one with check:X, PrepareProposal
// leaves out one with propose:X, and FinalizeBlock fails one with run:X. With X, CheckTx refuses one with until:X.
package main

import (
	"context"
	"log"
	"os"
	"slices"
	"strings"

	"github.com/cometbft/cometbft/abci/server"
	abci "github.com/cometbft/cometbft/abci/types"
)

type application struct {
	abci.BaseApplication
	flags  map[string]bool
	height int64
}

// has tells whether the transaction names, behind this prefix, a flag with this value.
func (a *application) has(tx []byte, prefix string, value bool) bool {
	return slices.ContainsFunc(strings.Fields(string(tx)), func(word string) bool {
		flag, found := strings.CutPrefix(word, prefix)
		return found && a.flags[flag] == value
	})
}

func (a *application) Info(context.Context, *abci.RequestInfo) (*abci.ResponseInfo, error) {
	return &abci.ResponseInfo{LastBlockHeight: a.height}, nil
}

func (a *application) CheckTx(_ context.Context, it *abci.RequestCheckTx) (*abci.ResponseCheckTx, error) {
	if a.has(it.Tx, "check:", false) || a.has(it.Tx, "until:", true) {
		return &abci.ResponseCheckTx{Code: 7}, nil
	}
	return &abci.ResponseCheckTx{}, nil
}

func (a *application) PrepareProposal(_ context.Context, it *abci.RequestPrepareProposal) (*abci.ResponsePrepareProposal, error) {
	txs := slices.DeleteFunc(it.Txs, func(tx []byte) bool { return a.has(tx, "propose:", false) })
	return &abci.ResponsePrepareProposal{Txs: txs}, nil
}

func (a *application) FinalizeBlock(_ context.Context, it *abci.RequestFinalizeBlock) (*abci.ResponseFinalizeBlock, error) {
	response := &abci.ResponseFinalizeBlock{}
	for _, tx := range it.Txs {
		words := strings.Fields(string(tx))
		name := abci.EventAttribute{Key: "name", Value: words[0], Index: true}
		result := &abci.ExecTxResult{Events: []abci.Event{{Type: "flags", Attributes: []abci.EventAttribute{name}}}}
		if a.has(tx, "run:", false) {
			result.Code = 5
		}
		for _, word := range words {
			if flag, found := strings.CutPrefix(word, "+"); found {
				a.flags[flag] = true
			}
		}
		response.TxResults = append(response.TxResults, result)
	}
	a.height = it.Height
	return response, nil
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: flags tcp://127.0.0.1:26658")
	}
	if err := server.NewSocketServer(os.Args[1], &application{flags: map[string]bool{}}).Start(); err != nil {
		log.Fatal(err)
	}
	select {}
}
