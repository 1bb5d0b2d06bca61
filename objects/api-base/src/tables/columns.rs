//! The types that describe the table columns of a kind.
//!
//! Must not know: which kind has which columns.

use std::cmp::Ordering;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::read::{age, created_at, name};

/// Reads one cell from an object.
pub type Cell = fn(&Value, Timestamp) -> Value;

/// A function that returns the index of the object to mark with `(default)` in a table, such as the
/// default StorageClass.
pub type DefaultOf = fn(&[&Value]) -> Option<usize>;

/// One column of the table that `kubectl get` prints.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    /// The column header (kubectl shows it in capitals).
    pub name: &'static str,
    /// The declared type: `string`, `integer`, `boolean` or `date`. Compat: as in kube-apiserver,
    /// the cells may not match it: some string columns hold numbers.
    pub kind: &'static str,
    /// `name` for the column that names the object, empty otherwise.
    pub format: &'static str,
    /// 0 for columns that are always shown, 1 for those of `-o wide`.
    pub priority: i32,
    /// The human-readable description of the column.
    pub description: &'static str,
    /// The function that computes the column's cell for an object.
    pub cell: Cell,
}

impl Column {
    /// Creates a column of strings.
    pub const fn string(name: &'static str, description: &'static str, cell: Cell) -> Self {
        Self { name, kind: "string", format: "", priority: 0, description, cell }
    }

    /// Creates a column of integers.
    pub const fn integer(name: &'static str, description: &'static str, cell: Cell) -> Self {
        Self { kind: "integer", ..Self::string(name, description, cell) }
    }

    /// Creates a column of booleans.
    pub const fn boolean(name: &'static str, description: &'static str, cell: Cell) -> Self {
        Self { kind: "boolean", ..Self::string(name, description, cell) }
    }

    /// Shows the column only with `-o wide`.
    pub const fn wide(self) -> Self {
        Self { priority: 1, ..self }
    }

    /// Marks the column as the one that holds the object's name.
    pub const fn named(self) -> Self {
        Self { format: "name", ..self }
    }

    pub(crate) fn definition(&self) -> Value {
        json!({
            "name": self.name,
            "type": self.kind,
            "format": self.format,
            "description": self.description,
            "priority": self.priority,
        })
    }
}

/// The column that names the object.
pub const NAME: Column =
    Column::string("Name", "The object's name, unique for its kind in its namespace.", name)
        .named();

/// The column with the time since the object was created.
pub const AGE: Column =
    Column::string("Age", "How long ago the object was created, by the server's clock.", age);

/// The column with the object's creation time.
pub const CREATED_AT: Column = Column {
    kind: "date",
    ..Column::string(
        "Created At",
        "When the object was created, by the server's clock.",
        created_at,
    )
};

/// The table layout for the objects of one kind.
#[derive(Clone, Copy, Debug)]
pub struct Printer {
    /// The table's columns, in order.
    pub columns: &'static [Column],
    /// Extra cells that follow the cells of the columns. Compat: in kube-apiserver, one kind has
    /// more cells than columns.
    pub extra_cells: &'static [Cell],
    /// The sort order of a list's rows, if it differs from the order of the list.
    pub order: Option<fn(&Value, &Value) -> Ordering>,
    /// Which object of a list has ` (default)` after its name.
    pub default_of: Option<DefaultOf>,
    /// Computes the `conditions` of a row, if it has any.
    pub conditions: Option<fn(&Value) -> Option<Value>>,
}

impl Printer {
    /// The printer for kinds without their own columns. It shows the name and the creation time.
    pub const CREATION: Self = Self::of(&[NAME, CREATED_AT]);

    /// Creates a printer with the given columns.
    pub const fn of(columns: &'static [Column]) -> Self {
        Self { columns, extra_cells: &[], order: None, default_of: None, conditions: None }
    }
}
