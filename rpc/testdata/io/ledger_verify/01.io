>> {"id":1,"jsonrpc":"2.0","method":"ledger_verify","params":["earliest","latest"]}
<< {"jsonrpc":"2.0","id":1,"result":{"fromBlock":"0x0","toBlock":"0x2","blockHash":"0x160078bc08240ba00879c2ad3fd7b32272b047b834a791c3dedd21b4086e5152","transactions":"0x2","logEntries":"0x1","executed":"0x2","stateRoots":"0x2"}}
