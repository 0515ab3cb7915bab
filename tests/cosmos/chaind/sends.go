package main

import (
	"encoding/hex"
	"fmt"
	"strconv"

	"github.com/cosmos/cosmos-sdk/client"
	clienttx "github.com/cosmos/cosmos-sdk/client/tx"
	"github.com/cosmos/cosmos-sdk/crypto/keys/secp256k1"
	sdk "github.com/cosmos/cosmos-sdk/types"
	"github.com/cosmos/cosmos-sdk/types/tx/signing"
	authsigning "github.com/cosmos/cosmos-sdk/x/auth/signing"
	banktypes "github.com/cosmos/cosmos-sdk/x/bank/types"
	"github.com/spf13/cobra"
)

// sendsCommand prints signed transfers for a load, without a network.
func sendsCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "sends CHAIN SIGNERS COUNT",
		Short: "Print a line for each signer: its address, and its first transfers in hexadecimal",
		Long:  "The signers must be the first accounts of the genesis file, in this order.",
		Args:  cobra.ExactArgs(3),
		Run: func(cmd *cobra.Command, args []string) {
			txs := client.GetClientContextFromCmd(cmd).TxConfig
			signers, err := strconv.ParseUint(args[1], 10, 32)
			must(err)
			count, err := strconv.ParseUint(args[2], 10, 32)
			must(err)
			for signer := range signers {
				key := secp256k1.GenPrivKeyFromSecret(fmt.Append(nil, signer))
				own := sdk.AccAddress(key.PubKey().Address())
				fmt.Print(own.String())
				for sequence := range count {
					builder, mode := txs.NewTxBuilder(), signing.SignMode_SIGN_MODE_DIRECT
					must(builder.SetMsgs(banktypes.NewMsgSend(own, own, sdk.NewCoins(sdk.NewInt64Coin("stake", 1)))))
					builder.SetGasLimit(200_000)
					// The signed bytes name the key and the sequence.
					blank := signing.SignatureV2{PubKey: key.PubKey(), Data: &signing.SingleSignatureData{SignMode: mode}, Sequence: sequence}
					must(builder.SetSignatures(blank))
					data := authsigning.SignerData{Address: own.String(), ChainID: args[0], AccountNumber: signer, Sequence: sequence, PubKey: key.PubKey()}
					signature, err := clienttx.SignWithPrivKey(cmd.Context(), mode, data, builder, key, txs, sequence)
					must(err)
					must(builder.SetSignatures(signature))
					bytes, err := txs.TxEncoder()(builder.GetTx())
					must(err)
					fmt.Print(" ", hex.EncodeToString(bytes))
				}
				fmt.Println()
			}
		},
	}
}
