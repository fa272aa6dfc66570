import java.sql.*;

/** Pays an invoice with JDBC. Arguments: URL, invoice, signed transaction. */
class Pay {
  public static void main(String[] args) {
    String invoice = args[1];
    try (Connection c = DriverManager.getConnection(args[0])) {
      c.setAutoCommit(false);
      run(c, "UPDATE invoices SET paid = true WHERE id = ?", Integer.valueOf(invoice));
      run(c, "SELECT kv.put('/billing/last', ?), topics.publish('orders', ?, 'paid')", invoice, invoice);
      run(c, "SELECT zookeeper.create(?, 'ship')", "/jobs/" + invoice);
      run(c, "SELECT chain.send(?)", args[2]);
      c.commit();
    } catch (SQLException e) {
      System.err.println(e.getSQLState() + ": " + e.getMessage());
      System.exit(1);
    }
  }

  static void run(Connection c, String sql, Object... values) throws SQLException {
    try (PreparedStatement s = c.prepareStatement(sql)) {
      for (int i = 0; i < values.length; i++) s.setObject(i + 1, values[i]);
      s.execute();
    }
  }
}
