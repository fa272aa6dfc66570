import java.sql.*;
import java.time.*;
import java.util.*;

/** What an application does with JDBC, on a chain with a token. */
class UseJDBC {
    public static void main(String[] args) throws SQLException {
        try (Connection c = DriverManager.getConnection(args[0])) {
            read(c);
            fetchInParts(c);
            describe(c);
        }
    }

    static void read(Connection c) throws SQLException {
        // The driver prepares a statement on the server after its fifth use, and then reads binary values.
        try (PreparedStatement one = c.prepareStatement("SELECT block_number, standard, amount, b.time FROM chain.token_transfers JOIN chain.blocks b ON b.number = 0 WHERE block_number = ?")) {
            for (int i = 0; i < 7; i++) {
                one.setInt(1, 1);
                ResultSet r = one.executeQuery();
                r.next();
                if (i == 0 || i == 6) {
                    System.out.println(r.getInt(1) + " " + r.getString(2) + " " + r.getBigDecimal(3) + " " + r.getObject(4, OffsetDateTime.class).toLocalDate());
                }
            }
        }
        try (PreparedStatement some = c.prepareStatement("SELECT count(*) FROM chain.blocks WHERE number = ANY (?)")) {
            some.setArray(1, c.createArrayOf("int4", new Integer[] {0, 1, 99}));
            ResultSet r = some.executeQuery();
            r.next();
            System.out.println("of three " + r.getLong(1));
        }
    }

    /** A fetch size needs a transaction. The result outlasts an error after a savepoint. */
    static void fetchInParts(Connection c) throws SQLException {
        c.setAutoCommit(false);
        c.setTransactionIsolation(Connection.TRANSACTION_REPEATABLE_READ);
        try (Statement s = c.createStatement(); Statement other = c.createStatement()) {
            s.setFetchSize(10);
            ResultSet r = s.executeQuery("SELECT n FROM generate_series(1, 25) AS n");
            Savepoint before = c.setSavepoint();
            try {
                other.executeUpdate("DELETE FROM chain.blocks");
            } catch (SQLException e) {
                System.out.println("refused " + e.getSQLState());
                c.rollback(before);
            }
            int sum = 0;
            while (r.next()) sum += r.getInt(1);
            System.out.println("fetched " + sum);
        }
        c.commit();
        c.setAutoCommit(true);
    }

    /** The calls for which DBeaver and Metabase rely on the driver. */
    static void describe(Connection c) throws SQLException {
        DatabaseMetaData m = c.getMetaData();
        List<String> keywords = List.of(m.getSQLKeywords().split(","));
        System.out.println("keywords " + keywords.contains("returning") + " " + keywords.contains("select"));
        try (ResultSet r = m.getSchemas(null, "cha%")) {
            while (r.next()) System.out.println("schema " + r.getString("TABLE_SCHEM"));
        }
        try (ResultSet r = m.getTypeInfo()) {
            while (r.next()) if (r.getString("TYPE_NAME").equals("numeric")) System.out.println("numeric " + r.getInt("DATA_TYPE"));
        }
        try (ResultSet r = m.getTables(null, "chain", "code", new String[] {"TABLE"})) {
            while (r.next()) System.out.println("table " + r.getString("TABLE_NAME"));
        }
        try (ResultSet r = m.getColumns(null, "chain", "code", null)) {
            while (r.next()) System.out.println(r.getString("COLUMN_NAME") + " " + r.getString("TYPE_NAME"));
        }
        System.out.println("keys " + m.getPrimaryKeys(null, "chain", "code").next() + " " + m.getImportedKeys(null, "chain", "code").next()
            + " " + m.getIndexInfo(null, "chain", "code", false, false).next());
    }
}
