>> {"id":1,"jsonrpc":"2.0","method":"ledger_transactionStatus","params":["0x5b75c3f1d2027a6fe15f5a8c1a5f264ce383b3ee587bcbd561ef8e347844650e"]}
<< {"jsonrpc":"2.0","id":1,"result":{"status":"included","blockHash":"0x44fa2e8b5a4573aef71c58e4886dc67fced944eb09d80bc2d06d1e642c46f46b"}}
